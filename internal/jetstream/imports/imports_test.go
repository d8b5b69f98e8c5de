package imports

import (
	"math"
	"slices"
	"testing"

	"petiole/internal/jetstream/api"
	"petiole/storage"
)

func TestReaders_NeedWhatTheyWantAndHaveNotPassed(t *testing.T) {
	readers := []reader{copyReader{through: 2, filters: []string{"a.*"}}, copyReader{through: 5, elsewhere: true}}
	for _, c := range []struct {
		seq              uint64
		subject          string
		maybe, certainly bool
	}{{2, "a.x", false, false}, {3, "a.x", true, true}, {5, "b", false, false}, {6, "b", true, false}} {
		m := &storage.Message{Seq: c.seq, Subject: c.subject}
		if maybe, certainly := needed(readers, m), needed(certainReaders(readers), m); maybe != c.maybe || certainly != c.certainly {
			t.Errorf("%+v: got %v and %v", c, maybe, certainly)
		}
	}
	for filter, want := range map[string]uint64{"a.x": 2, "a.>": math.MaxUint64} {
		if got := finishedBeyond(readers[:1], filter); got != want {
			t.Errorf("beyond %s the readers have finished %d, want %d", filter, got, want)
		}
	}
}

func TestReturned_EachHistoryReachesFurther(t *testing.T) {
	var got []uint64
	for _, f := range returned([]api.FormerImport{{Shared: 3}, {Shared: 7}, {Shared: 5}, {Shared: 9}}, 3) {
		got = append(got, f.Shared)
	}
	if want := []uint64{7, 9}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
