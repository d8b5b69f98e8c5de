package traffic

import (
	"testing"
	"time"

	"petiole/internal/fleet/plan"
)

// An entry that replaces several also gets the counts of their messages that are still under way.
func TestMergedTallies(t *testing.T) {
	ts, wide := Tallies{}, plan.Live{Up: "alarm.>"}
	a, b := plan.Live{Up: "alarm.a"}, plan.Live{Up: "alarm.b"}
	const edits = 4 * MaxEntries
	var sum *CounterTree
	for range edits {
		old := []*CounterTree{ts.Of(a, []plan.Live{a, b}, nil), ts.Of(b, []plan.Live{a, b}, nil)}
		for _, c := range old {
			c.Send(1)
			c.Doubt(1)
		}
		sum = ts.Of(wide, []plan.Live{wide}, nil)
		for _, c := range old {
			c.Receive(1, 0)
			c.Doubt(-1)
			c.Lose(1, time.Time{})
		}
	}
	if got, want := sum.Counters(), (Counters{Received: 2 * edits, Dropped: 2 * edits, Lost: 2 * edits, DropReason: DropClosed}); got != want {
		t.Errorf("counts: %+v, want %+v", got, want)
	}
	if len(sum.merged) > MaxEntries {
		t.Errorf("the entry keeps %d removed ones", len(sum.merged))
	}
}
