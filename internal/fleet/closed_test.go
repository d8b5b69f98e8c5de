package fleet

import (
	"testing"
	"time"

	"petiole/internal/fleet/hours"
	"petiole/internal/fleet/plan"
)

// onDay returns a time in the week that begins on Monday, 1 March.
func onDay(day, hour, minute int) time.Time {
	return time.Date(2027, 3, day, hour, minute, 0, 0, time.UTC)
}

func TestExpectFollowsDays(t *testing.T) {
	for _, c := range []struct {
		days   string
		hours  plan.Schedule
		now    time.Time
		missed bool
	}{
		{"Mon-Sat", "08:00-20:00", onDay(6, 12, 0), true},
		{"Mon-Sat", "08:00-20:00", onDay(7, 12, 0), false},
		{"Mon-Sat", "08:00-20:00", onDay(8, 8, 59), false},
		{"Mon-Sat", "08:00-20:00", onDay(8, 9, 0), true},
		{"friday – sat", "22:00-04:00", onDay(7, 2, 0), true}, // Saturday's night
		{"Fri,Sat", "22:00-04:00", onDay(5, 2, 0), false},
		{"Mon-Fri", "", onDay(8, 0, 30), false},
		{"Mon-Fri", "", onDay(9, 0, 30), true},
		{"Sun-Thu", "", onDay(8, 0, 30), true},
		{"Sun-Thu", "", onDay(5, 12, 0), false},
		{"Mon-Sun", "", onDay(8, 0, 30), true},
	} {
		days, err := plan.ParseDays(c.days)
		e := plan.Expect{Within: time.Hour, Hours: c.hours, Days: days}
		if got := e.Missed(onDay(1, 0, 0), c.now); got != c.missed || err != nil || e.Validate() != nil {
			t.Errorf("%v at %s: missed %v, %v", e, c.now.Format("Mon 15:04"), got, err)
		}
	}
	for _, bad := range []string{"", "M-S", "Mon-", "Mon Tue", "weekdays"} {
		if days, err := plan.ParseDays(bad); err == nil {
			t.Errorf("%q gives %q", bad, days)
		}
	}
}

func TestRestingEdges(t *testing.T) {
	calendar, _ := hours.Entry{Zone: "UTC", Open: []string{"Mo-Sa 08:00-20:00"}}.Calendar()
	evening, sunday := onDay(6, 20, 5), onDay(7, 12, 0)
	expects := func(x plan.Expect) map[string]plan.Expect { return map[string]plan.Expect{"": x} }
	for name, c := range map[string]struct {
		edge    Edge
		profile Profile
		now     time.Time
		state   State
	}{
		"the wall switch":         {Edge{Seen: evening}, Profile{}, sunday, Closed},
		"not switched on":         {Edge{Seen: evening}, Profile{}, onDay(8, 8, 0), Silent},
		"nor in the next night":   {Edge{Seen: evening}, Profile{}, onDay(8, 22, 0), Silent},
		"a backlog":               {Edge{Seen: evening, Exports: []Export{{Waiting: 1}}}, Profile{}, sunday, Silent},
		"a site":                  {Edge{Seen: evening, Site: true}, Profile{}, sunday, Silent},
		"a site with an edge":     {Edge{Seen: evening, Site: true, Below: &Below{Edges: 1}}, Profile{}, sunday, Silent},
		"a clustered shop":        {Edge{Seen: evening, Site: true, Below: &Below{}}, Profile{}, sunday, Closed},
		"a fridge has no hours":   {Edge{Seen: evening, Expect: expects(plan.Expect{Within: time.Hour})}, Profile{}, sunday, Silent},
		"an early stop":           {Edge{Seen: onDay(6, 19, 40), Stopped: true, Expect: expects(plan.Expect{Within: time.Hour, Open: true})}, Profile{}, onDay(6, 19, 50), Closed},
		"the night after a pause": {Edge{Seen: onDay(1, 12, 0)}, Profile{Paused: true, Until: onDay(7, 0, 0)}, sunday, Closed},
		"before a pause":          {Edge{Seen: onDay(1, 12, 0)}, Profile{From: onDay(8, 0, 0)}, sunday, Silent},
		"quiet while shut":        {Edge{Online: true, Connected: evening, Expect: expects(plan.Expect{Within: time.Hour, Open: true})}, Profile{}, onDay(8, 8, 59), InStep},
		"quiet while open":        {Edge{Online: true, Connected: evening, Expect: expects(plan.Expect{Within: time.Hour, Open: true})}, Profile{}, onDay(8, 9, 0), Check},
	} {
		c.edge.Profile = c.profile.At(c.now)
		c.edge.FollowHours(c.now, calendar, c.profile, Absence{Answered: c.edge.Seen})
		r := Report{Time: c.now, Edges: []Edge{c.edge}}
		if r.Judge(); r.Edges[0].State != c.state {
			t.Errorf("%s: %+v", name, r.Edges[0].Verdict)
		}
	}
}

func TestClosedEdges(t *testing.T) {
	sunday, monday, paused := onDay(7, 12, 0), onDay(8, 12, 0), Profile{Paused: true}
	for name, c := range map[string]struct {
		edge  Edge
		now   time.Time
		state State
		act   bool
	}{
		"switched off":          {Edge{Stopped: true}, sunday, Closed, false},
		"not switched on":       {Edge{Stopped: true}, monday, Silent, true},
		"still night there":     {Edge{Stopped: true, Zone: -8 * 3600}, monday, Closed, false},
		"a power cut":           {Edge{}, sunday, Silent, true},
		"a backlog":             {Edge{Stopped: true, Exports: []Export{{Waiting: 1}}}, sunday, Silent, true},
		"a fridge has no hours": {Edge{Stopped: true, Exports: []Export{{Expect: plan.Expect{Within: time.Hour}}}}, sunday, Silent, true},
		"paused":                {Edge{Profile: paused}, monday, Closed, false},
		"paused and refused":    {Edge{Profile: paused, Refused: "no"}, monday, Silent, true},
		"paused with a loss":    {Edge{Profile: paused, Exports: []Export{{Lost: 1, LostLast: monday}}}, monday, Closed, true},
		"quiet":                 {Edge{Online: true}, monday, Check, true},
		"paused, quiet, behind": {Edge{Online: true, Profile: paused, Imports: []Import{{Lacks: 1, Oldest: sunday}}}, monday, InStep, false},
	} {
		c.edge.Connected = onDay(1, 0, 0)
		c.edge.Expect = map[string]plan.Expect{"": {Within: time.Hour, Days: "Mon-Sat", Hours: "08:00-20:00"}}
		r := Report{Time: c.now, Edges: []Edge{c.edge}}
		r.Judge()
		if v := r.Edges[0].Verdict; v.State != c.state || v.Act != c.act {
			t.Errorf("%s: %+v", name, v)
		}
	}
}
