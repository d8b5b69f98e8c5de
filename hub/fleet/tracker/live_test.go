package tracker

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

// A connection that the edge has left shows again while its newer one is missing. Neither counts twice.
func TestLiveCountsOfAReturningLink(t *testing.T) {
	var e entry
	now := time.Now()
	for i, s := range []struct {
		link       time.Duration
		msgs, want uint64
	}{{1, 100, 100}, {2, 5, 105}, {1, 100, 105}, {2, 5, 105}, {2, 7, 107}, {3, 1, 108}} {
		e.observe(now, &fleet.Edge{Connected: now.Add(s.link), Live: []fleet.Live{{Direction: "up", Subject: "a", Msgs: s.msgs, Dropped: s.msgs}}})
		if got := e.edge.Live[0]; got.Msgs != s.want || got.Dropped != s.want {
			t.Errorf("step %d: %d messages and %d drops, want %d of each", i, got.Msgs, got.Dropped, s.want)
		}
	}
}
