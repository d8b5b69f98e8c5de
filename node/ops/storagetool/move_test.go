package storagetool

import (
	"errors"
	"slices"
	"testing"
)

// Streams move to another account and back, and the store stays intact.
func TestMove(t *testing.T) {
	s := open(t, fillAndClose(t, nil))
	if _, err := s.Move("$G", "A", "NONE"); !errors.Is(err, ErrNoStream) {
		t.Errorf("a stream that there is not: %v", err)
	}
	if _, err := s.Move("A", "B", ""); !errors.Is(err, ErrNoStream) {
		t.Errorf("an account without streams: %v", err)
	}
	for _, way := range []struct{ from, to, shown string }{{"$G", "A", "A/S"}, {"A", "B", "B/S"}, {"B", "$G", "S"}} {
		if names, err := s.Move(way.from, way.to, ""); err != nil || !slices.Equal(names, []string{"S"}) {
			t.Fatalf("%v: %q, %v", way, names, err)
		}
		st, r := must(s.Stat()), must(s.Verify())
		if len(st.Streams) != 1 || st.Streams[0].Name != way.shown || st.Streams[0].Messages != perStream-1 || len(st.Damage)+len(r.Damage) > 0 {
			t.Errorf("%v: %+v, damage %v %v", way, st.Streams, st.Damage, r.Damage)
		}
	}
}

// Move refuses a store with an unreplayed log, which could create or delete streams after the move.
func TestMoveAfterCrash(t *testing.T) {
	if _, err := open(t, fill(t, nil)).Move("$G", "A", ""); !errors.Is(err, ErrUnsettled) {
		t.Error(err)
	}
}
