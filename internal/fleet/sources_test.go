package fleet

import (
	"testing"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet/hours"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/sources"
)

func TestSourcesFollowTheCalendar(t *testing.T) {
	calendar, _ := hours.Entry{Zone: "UTC", Open: []string{"Mo-Sa 08:00-20:00"}}.Calendar()
	saturday, sunday := onDay(6, 21, 0), onDay(7, 12, 0)
	for name, c := range map[string]struct {
		now                  time.Time
		always, here, swap   bool
		noCalendar, wantFail bool
	}{
		"shut":                    {now: sunday},
		"a freezer":               {now: sunday, always: true, wantFail: true},
		"just opened":             {now: onDay(8, 8, 59)},
		"open":                    {now: onDay(8, 9, 0), wantFail: true},
		"no calendar":             {now: sunday, noCalendar: true, wantFail: true},
		"at the edge":             {now: onDay(8, 9, 0), noCalendar: true, here: true},
		"a swap, shut":            {now: sunday, swap: true},
		"a swap, still learning":  {now: onDay(8, 10, 0), swap: true},
		"a swap, learnt":          {now: onDay(8, 11, 1), swap: true, wantFail: true},
		"a swap, three days past": {now: onDay(10, 9, 0), swap: true, wantFail: true},
	} {
		x := Export{To: "DATA"}
		x.Census = sources.Census{Learnt: 1, Expect: plan.Expect{Within: time.Hour, Open: !c.always}}
		e := Edge{Online: true, Connected: saturday}
		if c.swap {
			e.FormerSources = &FormerSources{Since: saturday, Awaited: map[string]int{"DATA": 2}}
		} else {
			x.Sources = &sources.Summary{Known: 1, Quiet: sources.Group{Count: 1, Since: saturday}}
		}
		e.Exports = []Export{x}
		if !c.noCalendar {
			e.FollowHours(c.now, calendar, Profile{}, Absence{Answered: c.now})
		}
		r := Report{Time: c.now, Edges: []Edge{e}}
		if c.here {
			r.Here = "gw"
		}
		r.Judge()
		if got := r.Edges[0].Conditions; got.Failing().Has(health.SourceQuiet) != c.wantFail {
			t.Errorf("%s: %+v", name, got)
		}
	}
}
