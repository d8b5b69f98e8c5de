package fleet

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestOutageHidesNoLoss(t *testing.T) {
	var dropped, refused Ledger
	dropped.Lost[Dropped].Add(7, now)
	refused.Refused.Add(2, now)
	exports := []Export{{Stream: "A"}, {Stream: "B"}, {Stream: "C"}}
	exports[0].SetLedger(dropped)
	exports[1].SetLedger(refused)
	for online, want := range map[bool]int{false: 2, true: 1} {
		r := Report{Time: now, Here: "shop", Edges: []Edge{{Online: online, Exports: exports}}}
		r.Judge()
		further := r.Edges[0].Conditions[1:]
		all := r.Edges[0].Advice + fmt.Sprint(further)
		if len(further) != want || strings.Contains(all, "kept") || !strings.Contains(all, "7 messages") || !strings.Contains(all, "2 messages") {
			t.Errorf("online %v: %s", online, all)
		}
	}
}

func TestRefusing(t *testing.T) {
	for _, c := range []struct {
		here    string
		waiting uint64
		after   time.Duration
		want    int
	}{
		{"shop", 0, time.Second, 1},
		{"shop", 0, 2 * time.Minute, 0},
		{"shop", 3, 2 * time.Minute, 1},
		{"shop", 3, 2 * time.Hour, 0},
		{"", 3, time.Second, 0},
	} {
		var l Ledger
		l.Refused.Add(2, now)
		var x Export
		x.SetLedger(l)
		x.Waiting, x.Oldest = c.waiting, now.Add(-time.Hour)
		r := Report{Time: now.Add(c.after), Here: c.here, Edges: []Edge{{Exports: []Export{x}}}}
		if got := len(r.Refusing()); got != c.want {
			t.Errorf("%+v: %d exports refuse", c, got)
		}
	}
}
