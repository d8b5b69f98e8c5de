package completeness

import (
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/hours"
)

func hour(n int) time.Time { return start.Add(time.Duration(n) * time.Hour) }

// open gives the shop a calendar from now on.
func (s *shop) open(rules string, closes ...string) {
	c, err := hours.Entry{Zone: "UTC", Open: []string{rules}, Close: closes}.Calendar()
	if err != nil {
		s.t.Fatal(err)
	}
	c.By, c.At, s.timetable.Calendar = "anna", s.now, c
}

func (s *shop) pause(from, until time.Time, reason string) {
	s.timetable.Profile = fleet.Profile{Paused: true, From: from, Until: until, Signed: fleet.SignOff{By: "ben", At: s.now, Reason: reason}}
}

// resting runs a scenario on a shop that is shut from 01:00 to 04:00, and has a watermark for 01:00.
func resting(t *testing.T, name string, run func(s *shop, pc *computer)) {
	scenario(t, name, func(s *shop, pc *computer) {
		s.open("00:00-01:00,04:00-08:00", "SALES")
		s.step("complete 1 waiting")
		run(s, pc)
	})
}

func TestRest(t *testing.T) {
	for name, leave := range map[string]func(*computer){"a stop": (*computer).stop, "the wall switch": (*computer).cut} {
		resting(t, name+" is closed until the opening, and complete after a mark", func(s *shop, pc *computer) {
			leave(pc)
			s.step("complete 1 closed 2 waiting")
			s.step("complete 1 closed 3 waiting")
			s.step("complete 1 closed 4 waiting")
			s.step("complete 1 closed 4 waiting")
			s.now = hour(9)
			s.step("complete 1 closed 4 waiting")
			if p := Periods([]Statement{s.Statement()})[1]; p.SignOff != (SignOff{"anna", start, OutsideHours}) || !s.Lines[0].LeftClosed() {
				s.t.Fatalf("%+v", p)
			}
			pc.link()
			s.step("complete 11 waiting")
			if l := s.Lines[0]; l.LeftClosed() || len(l.Hours.Closed) > 0 {
				s.t.Fatalf("%s", s.record())
			}
		})
	}
	for name, hold := range map[string]func(*computer){
		"a backlog":      func(pc *computer) { pc.ledger.Waiting = 1 },
		"an open window": func(pc *computer) { pc.ledger.Readings.Open = 1 },
	} {
		resting(t, name+" waits", func(s *shop, pc *computer) {
			hold(pc)
			pc.cut()
			s.step("complete 1 waiting")
			s.pause(time.Time{}, hour(9), "refit")
			s.step("complete 1 waiting")
		})
	}
	resting(t, "a line that fails before the closing mark waits", func(s *shop, pc *computer) {
		s.now = hour(6)
		s.step("complete 7 waiting")
		s.now = hour(8)
		pc.cut()
		s.step("complete 7 waiting")
	})
	resting(t, "a stop may be early", func(s *shop, pc *computer) {
		s.now = hour(8).Add(-hours.EarlyStop)
		pc.stop()
		s.step("complete 7.5 closed 8.5 waiting")
	})
	resting(t, "other streams wait", func(s *shop, pc *computer) {
		s.open("04:00-08:00", "STOCK")
		pc.stop()
		s.step("complete 1 waiting")
	})
	resting(t, "a loss is a gap", func(s *shop, pc *computer) {
		pc.stop()
		s.step("complete 1 closed 2 waiting")
		pc.link()
		pc.lose(fleet.Deleted, 5)
		s.step("complete 1 gap:deleted:5 3 waiting")
	})
	resting(t, "the old computer's time is not closed", func(s *shop, old *computer) {
		old.cut()
		next := old.replace(0)
		s.step("complete 1 gap:edge_replaced 1 waiting")
		next.stop()
		s.step("complete 1 gap:edge_replaced 1 waiting")
	})
	resting(t, "a computer that does not boot can be signed off", func(s *shop, old *computer) {
		old.cut()
		s.now = hour(4)
		s.step("complete 1 closed 4 waiting")
		old.SignOff = SignOff{At: s.now, Reason: "dead"}
		old.replace(0)
		s.step("complete 1 closed:edge_replaced:0 5 complete 6 waiting")
		s.wantAlarm(false)
	})
	resting(t, "a restore leaves the closed time", func(s *shop, pc *computer) {
		pc.deliver(3)
		s.step("complete 2 waiting")
		pc.stop()
		s.step("complete 2 closed 3 waiting")
		s.restore(pc, 0)
		s.step("complete 1 waiting 2 closed 4 waiting")
	})
	resting(t, "an edit acts from now", func(s *shop, pc *computer) {
		pc.stop()
		s.step("complete 1 closed 2 waiting")
		s.open("05:00-08:00", "SALES")
		s.now = hour(5)
		s.step("complete 1 closed 2 closed 5 waiting")
		s.open("09:00-10:00", "SALES")
		s.step("complete 1 closed 2 closed 5 waiting")
	})
	scenario(t, "a new calendar begins no rest", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		pc.stop()
		s.step("complete 1 waiting")
		s.open("12:00-13:00", "SALES")
		s.step("complete 1 waiting")
	})
}

func TestPause(t *testing.T) {
	scenario(t, "only a signed one closes, from the last mark", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		pc.cut()
		s.pause(time.Time{}, hour(9), "")
		s.step("complete 1 waiting")
		s.pause(time.Time{}, hour(9), "refit")
		s.step("complete 1 closed 3 waiting")
		s.timetable.Profile.Until = s.now
		s.step("complete 1 closed 3 waiting")
	})
	scenario(t, "a start in the past closes nothing before the signature", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		pc.cut()
		s.step("complete 1 waiting")
		s.step("complete 1 waiting")
		s.pause(hour(2), hour(9), "refit")
		s.step("complete 1 waiting 3 closed 4 waiting")
	})
	for how, leave := range map[string]func(*computer){"stop": (*computer).stop, "cut": (*computer).cut} {
		scenario(t, "a later one signs no time after a "+how, func(s *shop, pc *computer) {
			s.pause(hour(2), hour(4), "refit")
			s.step("complete 1 waiting")
			leave(pc)
			s.step("complete 1 waiting")
			s.now = hour(5)
			s.step("complete 1 waiting 2 closed 4 waiting")
		})
	}
	resting(t, "a rest runs through it", func(s *shop, pc *computer) {
		s.pause(hour(3), hour(9), "refit")
		pc.cut()
		s.now = hour(29)
		s.step("complete 1 closed 3 closed 9 closed 24 waiting")
	})
}

func TestLateMessages(t *testing.T) {
	for _, c := range []struct {
		first, last int
		want        string
	}{
		{10, 12, "Run the reports of 2027-01-02 again: up to 4 messages for SALES arrived after that time was closed."},
		{10, 60, "Run the reports of 2027-01-02 to 2027-01-03 again"},
		{48, 49, ""}, // today
		{0, 0, ""},   // sent again after a restore
	} {
		resting(t, c.want, func(s *shop, pc *computer) {
			s.open("Mo 08:00-20:00", "SALES")
			pc.stop()
			s.now = hour(59)
			s.step("complete 1 closed 56 waiting")
			pc.link()
			pc.arrivals = fleet.Arrivals{Msgs: 4, First: hour(c.first), Last: hour(c.last)}
			s.step("complete 61 waiting")
			if got := s.Summary().Late; (got != nil) != (c.want != "") || got != nil && !strings.HasPrefix(got.Text, c.want) {
				s.t.Fatalf("%+v", got)
			}
		})
	}
}

func TestNightsDoNotFillABook(t *testing.T) {
	resting(t, "1,100 nights", func(s *shop, pc *computer) {
		for night := range 1100 {
			pc.stop()
			s.now = hour(24*night + 3)
			s.scan()
			if got := Worst(Periods([]Statement{s.Statement()}), Interval{Until: s.now}); got != Closed {
				s.t.Fatalf("night %d is %s", night, got)
			}
			s.now = hour(24*night + 25)
			pc.link()
			s.scan()
		}
		if record := s.record(); len(record) > 4<<10 || !s.Began.IsZero() {
			s.t.Fatalf("%s", record)
		}
	})
}

// The nodes of a clustered shop stop in turn, and the last one links for too short a time to report.
func TestRestOutlastsAHandoverOfTheLink(t *testing.T) {
	for name, c := range map[string]struct {
		site    bool
		after   time.Duration
		waiting uint64
		want    bool
	}{
		"a handover":           {true, time.Second, 0, true},
		"it offers a backlog":  {true, time.Second, 1, false},
		"a much later link":    {true, time.Hour, 0, false},
		"an edge has no nodes": {false, time.Second, 0, false},
	} {
		l := &Line{Seen: start}
		e := &fleet.Edge{}
		e.Site, e.Below = c.site, &fleet.Below{}
		l.noteEmpty(e, nil, true)
		l.Seen = start.Add(c.after)
		offered := &fleet.Export{}
		offered.SetLedger(fleet.Ledger{Waiting: c.waiting})
		l.noteEmpty(e, []*fleet.Export{offered}, false)
		if l.Hours.Empty != c.want {
			t.Errorf("%s: empty is %v", name, l.Hours.Empty)
		}
	}
}
