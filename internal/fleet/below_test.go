package fleet

import (
	"fmt"
	"testing"
	"time"

	"petiole/internal/base/health"
)

func TestBelowSumsUpEdges(t *testing.T) {
	r := Report{Time: time.Unix(1e9, 0)}
	for i := range 12 {
		e := Edge{Name: fmt.Sprint("gw-", i), Online: i > 5, Seen: r.Time, Exports: make([]Export, 1)}
		var l Ledger
		if !e.Online {
			l.Waiting = 10
		} else if i == 7 {
			l.Lost[Deleted].Add(37, r.Time)
		}
		e.Exports[0].SetLedger(l)
		r.Edges = append(r.Edges, e)
	}
	r.Judge()
	b := r.Below()
	if b.Text() != "5 in step, 6 silent (gw-0, gw-1, gw-2, gw-3, …), 1 check (gw-7)" || b.Failing != 7 || b.Waiting != 60 || b.Lost.Msgs != 37 {
		t.Errorf("%s: %+v", b.Text(), b)
	}
	if v := r.judge(&Edge{Online: true, Below: b}, false, 0); v.State != Check || !v.Conditions.Failing().Has(health.EdgesBelow) {
		t.Errorf("the site's verdict is %+v", v)
	}
}

// Each step takes a week, so the site's own alarm has ended.
func TestLossBelowIsAnEvent(t *testing.T) {
	var e Edge
	start := time.Unix(1e9, 0)
	for i, step := range []struct {
		what      string
		msgs, day int
		want      bool
	}{
		{"a loss before the join", 50, 0, false},
		{"a loss in an outage", 87, 9, true},
		{"no change", 87, 9, false},
		{"a forgotten edge", 50, 0, false},
		{"a smaller loss after that", 51, 30, true},
	} {
		now, earlier := start.AddDate(0, 0, 7*(i+1)), e.Below
		e.Below = &Below{Lost: Count{Msgs: uint64(step.msgs), Last: start.AddDate(0, 0, step.day)}}
		if e.RememberBelow(now, earlier); e.losses(now).Has(health.LostBelow) != step.want {
			t.Errorf("%s: %v", step.what, e.losses(now))
		}
	}
}
