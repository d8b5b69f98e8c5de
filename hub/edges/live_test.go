package edges

import (
	"testing"
	"time"

	"petiole/internal/fleet"
)

// The hub's counts are "at least" while the edge is offline, and for good if a later connection says so.
func TestLiveCountsInDoubt(t *testing.T) {
	var e entry
	now := time.Now()
	for i, s := range []struct {
		atLeast bool // what the connection reports
		want    string
	}{{false, "0"}, {false, "0"}, {true, "at least 0"}, {false, "at least 0"}} {
		e.observe(now, &fleet.Edge{Connected: now.Add(time.Duration(i)), Live: []fleet.Live{{Direction: "down", Subject: "a", Msgs: 1, AtLeast: s.atLeast}}})
		if got := e.edge.Live[0].DroppedText(); got != s.want {
			t.Errorf("connection %d: %q, want %q", i, got, s.want)
		}
		e.doubtLive()
		if !e.edge.Live[0].AtLeast {
			t.Errorf("no doubt after connection %d", i)
		}
	}
}
