package completeness

import (
	"testing"
	"time"

	"petiole/internal/fleet/plan"
)

func TestExportAddedWhileAway(t *testing.T) {
	subjects, named := plan.Export{Subjects: []string{"stock.>"}, To: "STOCK"}, plan.Export{Stream: "OWN", To: "STOCK"}
	closes := func(s *shop) { s.open("00:00-01:00,04:00-08:00", "SALES", "STOCK") }
	pauses := func(s *shop) { s.pause(time.Time{}, hour(9), "refit") }
	for name, c := range map[string]struct {
		export  plan.Export
		backlog uint64
		change  func(*shop)
		want    string
	}{
		"close omits it":            {subjects, 0, func(*shop) {}, "closed 2.5 waiting"},
		"close names it":            {subjects, 0, closes, "closed 2 closed 4 waiting"},
		"a pause":                   {subjects, 0, pauses, "closed 2 closed 5 waiting"},
		"a backlog":                 {subjects, 1, closes, "closed 1 waiting"},
		"a backlog and a pause":     {subjects, 1, pauses, "closed 1 waiting"},
		"a named stream":            {named, 0, func(*shop) {}, "waiting"},
		"a named stream in close":   {named, 0, closes, "closed 2 closed 4 waiting"},
		"a named stream in a pause": {named, 0, pauses, "closed 2 closed 5 waiting"},
		"another target":            {exportTo("STOCK")[0], 0, func(s *shop) { closes(s); s.plan.Exports = nil }, "waiting"},
	} {
		resting(t, name, func(s *shop, pc *computer) {
			pc.ledger.Waiting = c.backlog
			pc.cut()
			s.now = hour(2)
			s.scan()
			s.now = s.now.Add(30 * time.Minute)
			c.change(s)
			stock := &Log{Name: Name{"$G", "STOCK", "leeds"}}
			s.plan.Exports, s.plan.Changed, s.others = append(s.plan.Exports, c.export), s.now, []*Log{stock}
			s.now = hour(5)
			s.scan()
			if got := format(Periods([]Statement{stock.Statement()})); got != c.want {
				s.t.Fatalf("got %s, want %s", got, c.want)
			}
		})
	}
}
