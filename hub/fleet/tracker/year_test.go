package tracker

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/hours"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/effort"
)

// This file runs a tracker and its completeness logs through the year of a chain. The shops are models, because the whole
// programs would need hours for it. test/scenario/hours runs those for a few days.

var london, _ = time.LoadLocation("Europe/London")

const chainHours = "Mo-Fr 08:00-13:00,14:00-19:50; Sa 09:00-17:00; Jan 01,Dec 25-26 off; 2027 Mar 26,2027 Mar 29,2027 May 03 off"

// tradingDay restates chainHours without a calendar. It returns false for a Sunday or a holiday.
func tradingDay(day time.Time) (opens, closes time.Time, ok bool) {
	at := func(h, m int) time.Time { return time.Date(day.Year(), day.Month(), day.Day(), h, m, 0, 0, london) }
	switch {
	case day.Weekday() == time.Sunday, slices.Contains([]string{"01-01", "03-26", "03-29", "05-03", "12-25", "12-26"}, day.Format("01-02")):
		return opens, closes, false
	case day.Weekday() == time.Saturday:
		return at(9, 0), at(17, 0), true
	}
	return at(8, 0), at(19, 50), true
}

// year is a hub with model shops.
type year struct {
	*hub
	rand   *rand.Rand
	shops  []*modelShop
	agenda map[int64][]func() // by Unix time
	seen   map[string]int     // what the year has had
}

type modelShop struct {
	fleet.Edge
	ended   bool                  // the tracker has yet to see the end of its link
	outage  bool                  // its line is down
	backlog fleet.Arrivals        // what it has sold without a link
	trading completeness.Interval // when it has sold today
	late    time.Time             // when sales of a closed day have last arrived
}

func startYear(t *testing.T, first time.Time) *year {
	y := &year{hub: startShops(t, 20), rand: rand.New(rand.NewPCG(1, uint64(first.Unix()))), agenda: map[int64][]func(){}, seen: map[string]int{}}
	y.now = first.Add(-time.Hour)
	var invited []*registry.Device
	for _, e := range y.edges {
		s := &modelShop{Edge: e}
		y.link(s)
		y.shops = append(y.shops, s)
		invited = append(invited, &registry.Device{Name: e.Name, Key: e.ID, Expect: map[string]plan.Expect{"SALES": {Within: time.Hour, Open: true}}})
	}
	clustered := y.shops[len(y.shops)-1]
	clustered.Site, clustered.Below = true, &fleet.Below{}
	y.shops[1].Clock, y.shops[1].Connected = 90*time.Second, y.now
	calendar, err := hours.Entry{Zone: "Europe/London", Open: []string{chainHours}, Close: []string{"SALES"}}.Calendar()
	if err != nil {
		t.Fatal(err)
	}
	o := y.o
	o.Calendar, o.Devices = func(string) *hours.Calendar { return calendar }, func() []*registry.Device { return invited }
	o.Links, o.Completeness = y.links, &CompletenessOptions{Registry: noInvitations{}, Ask: y.answer}
	y.Tracker = newTracker(o, y.now)
	return y
}

func (y *year) links(now time.Time) (list []fleet.Edge) {
	for _, s := range y.shops {
		if s.Online {
			s.Seen = now
		}
		if s.Online && s.trading.Contains(now) {
			s.Exports[0].LastMessage = now
		}
		if e := s.Edge; s.Online || s.ended {
			e.Exports = slices.Clone(e.Exports)
			list = append(list, e)
		}
	}
	return list
}

func (y *year) answer(n fleet.WatermarkNotice) []fleet.Link {
	for _, s := range y.shops {
		if s.Online && slices.ContainsFunc(n.Links, func(l fleet.Link) bool { return l.Edge == s.ID }) {
			soldBeforeLink := s.Exports[0].Watermark.Asked.IsZero() && s.Exports[0].Arrivals.Msgs > 0
			s.Exports[0].Watermark = fleet.Watermark{Asked: n.Time, Through: n.Time}
			if s.Site {
				s.Exports[0].Watermark.Basis = &fleet.Basis{}
			}
			sold := !s.trading.Since.IsZero() && s.trading.Contains(n.Time.Add(-time.Minute))
			nearMidnight := n.Time.Local().Add(time.Hour).Hour() < 2 // at the hub, which has this machine's zone
			if s.Clock != 0 && (sold || soldBeforeLink) && !nearMidnight {
				s.Exports[0].Watermark.Mistimed = n.Time
				y.seen["wrong time"]++
			}
		}
	}
	return n.Links
}

func (y *year) link(s *modelShop) {
	if s.Online {
		return
	}
	if !s.outage && s.backlog.Msgs > 0 {
		s.late = y.now
	}
	s.Online, s.Stopped, s.outage, s.Connected, s.Watermarking.Final = true, false, false, y.now, time.Time{}
	s.Exports[0].Watermark, s.Exports[0].Arrivals, s.backlog = fleet.Watermark{}, s.backlog, fleet.Arrivals{}
}

// start links a shop in the morning. The one with the wrong clock has just sold something.
func (y *year) start(s *modelShop) {
	sells := s.Clock != 0 && !s.Online && s.backlog.Msgs == 0
	y.link(s)
	if sells {
		s.Exports[0].Arrivals = fleet.Arrivals{Msgs: 1, First: y.now, Last: y.now}
	}
}

func (y *year) cut(s *modelShop) { s.Online, s.ended, s.Seen = false, true, y.now }

func (y *year) stop(s *modelShop) {
	y.cut(s)
	if s.Site { // its stop gives no last mark
		s.Stopped = true
		return
	}
	s.Stopped, s.Watermarking.Final, s.Exports[0].Watermark = true, y.now, fleet.Watermark{Asked: y.now, Through: y.now}
}

func (y *year) sellOffline(s *modelShop) {
	s.backlog = s.backlog.Add(fleet.Arrivals{Msgs: 1, First: y.now, Last: y.now})
}

func (y *year) at(t time.Time, what string, do func()) {
	y.agenda[t.Unix()] = append(y.agenda[t.Unix()], func() { y.seen[what]++; do() })
}

func (y *year) minutes(least, most int) time.Duration {
	return time.Duration(least+y.rand.IntN(most-least+1)) * time.Minute
}

// planDay decides what a shop does on a trading day.
func (y *year) planDay(s *modelShop, opens, closes time.Time) {
	s.trading = completeness.Interval{Since: opens, Until: closes}
	y.at(opens.Add(-y.minutes(1, 20)), "start", func() { y.start(s) })
	y.at(closes, "closing time", func() {})
	if y.rand.IntN(10) == 0 && s.Clock == 0 { // a backlog may span the hub's midnight
		from := opens.Add(y.minutes(1, 200))
		y.at(from, "outage", func() { y.cut(s); s.outage = true; y.sellOffline(s) })
		y.at(from.Add(y.minutes(2, 200)), "end of an outage", func() { y.sellOffline(s); y.link(s) })
	}
	switch n := y.rand.IntN(10); {
	case n < 2 && !s.Site:
		s.trading.Until = closes.Add(-y.minutes(0, 30))
		y.at(s.trading.Until, "early stop", func() { y.stop(s) })
	case n < 5:
		y.at(closes.Add(y.minutes(1, 90)), "stop", func() { y.stop(s) })
	case n < 9:
		y.at(closes.Add(y.minutes(1, 40)), "wall switch", func() { y.cut(s) })
	}
}

// runUntil scans in each minute in which something happens, and checks the alarms then.
func (y *year) runUntil(end time.Time) {
	for y.now.Before(end) {
		y.now = y.now.Truncate(time.Minute).Add(time.Minute)
		due := y.agenda[y.now.Unix()]
		if len(due) == 0 && y.now.Minute()%15 != 0 {
			continue
		}
		delete(y.agenda, y.now.Unix())
		for _, do := range due {
			do()
		}
		for range 2 { // a question, and its answer
			y.scan(y.now, minWriteInterval)
			y.now = y.now.Add(scanInterval)
		}
		y.checkAlarms()
	}
}

func (y *year) checkAlarms() {
	r := y.report(y.now)
	if failing := r.Conditions.Failing(); len(failing) > 0 {
		y.t.Fatalf("%v: %v", y.now, failing)
	}
	for _, e := range r.Edges {
		s := y.shops[slices.IndexFunc(y.shops, func(s *modelShop) bool { return s.ID == e.ID })]
		s.ended = false
		alarms := e.Conditions.Failing().Filter(func(c health.Condition) bool { return c.Code != health.ClockWrong || s.Clock == 0 })
		if late := y.now.Sub(s.late) <= health.Day; late != alarms.Has(health.ExportLate) {
			y.t.Fatalf("%v: %s has %v, and its last late sale arrived at %v", y.now, s.Name, alarms, s.late)
		}
		if alarms.Has(health.LinkDown) {
			y.seen["alarm"]++
		}
		if slices.ContainsFunc(alarms, func(c health.Condition) bool {
			return c.Code != health.ExportLate && (c.Code != health.LinkDown || !s.outage)
		}) {
			y.t.Fatalf("%v: %s has %v", y.now, s.Name, alarms)
		}
	}
}

// checkDay does what the nightly `hub reconcile` does.
func (y *year) checkDay(day completeness.Interval) {
	statements := y.logs.statements(y.now, completeness.Query{Fresh: day.Until})
	if len(statements) != len(y.shops) {
		y.t.Fatalf("%d books", len(statements))
	}
	for _, s := range y.shops {
		periods := completeness.Periods(y.logs.statements(y.now, completeness.Query{Pattern: s.Name}))
		state := completeness.Worst(periods, day)
		if s.Site && state == completeness.Closed {
			y.seen["rest of a cluster"]++
		}
		if y.seen[string(state)]++; !state.Final() || state == completeness.Assumed || day.Overlaps(s.trading) && completeness.Worst(periods, s.trading) != completeness.Complete {
			y.t.Fatalf("%v: %s has %+v", y.now, s.Name, periods)
		}
	}
}

// stretch is a number of days from a date of 2027.
type stretch struct{ month, day, days int }

// clockChanges has Easter, when summer time begins, and the weekend on which it ends.
var clockChanges = []stretch{{3, 25, 6}, {10, 30, 3}}

// runDays checks each day. With strays, some shops sell offline on shut days.
func runDays(t *testing.T, stretches []stretch, strays bool) {
	for _, c := range stretches {
		t.Run(fmt.Sprintf("%d days from %02d-%02d", c.days, c.month, c.day), func(t *testing.T) {
			day := time.Date(2027, time.Month(c.month), c.day, 0, 0, 0, 0, london)
			y := startYear(t, day)
			for _, s := range y.shops {
				s.trading = completeness.Interval{Until: day}
			}
			for range c.days {
				opens, closes, trades := tradingDay(day)
				for _, s := range y.shops {
					if trades {
						y.planDay(s, opens, closes)
					} else if strays && !s.Online && y.rand.IntN(5) == 0 {
						y.at(day.Add(y.minutes(60, 1200)), "stray sale", func() { y.sellOffline(s) })
					}
				}
				next := day.AddDate(0, 0, 1)
				y.runUntil(next.Add(5 * time.Minute))
				y.checkDay(completeness.Interval{Since: day, Until: next})
				day = next
			}
			t.Log(y.seen)
			for _, what := range []string{"rest of a cluster", "outage", "alarm", "early stop", "stop", "wall switch", "wrong time", "closed", "complete"} {
				if y.seen[what] == 0 || strays && y.seen["stray sale"] == 0 {
					t.Fatalf("the shops have had too little: %v", y.seen)
				}
			}
		})
	}
}

// If shops sell only while open, and leave only while shut and empty, each day is final after midnight. No person
// acts, and only outages raise alarms.
func TestQuietYear(t *testing.T) {
	days := clockChanges
	if effort.Full() && !testing.Short() { // the race detector would need half an hour
		days = []stretch{{1, 1, 365}}
	}
	runDays(t, days, false)
}

func TestSalesOnShutDaysRaiseAnAlarm(t *testing.T) { runDays(t, clockChanges, true) }
