package completeness

import (
	"testing"
	"time"

	"petiole/internal/fleet"
)

func TestMarks(t *testing.T) {
	scenario(t, "a backlog and an outage wait", func(s *shop, pc *computer) {
		pc.ledger.Waiting = 3
		s.step("waiting")
		pc.ledger.Waiting = 0
		s.step("complete 2 waiting")
		pc.cut()
		s.step("complete 2 waiting")
		pc.link()
		s.step("complete 4 waiting")
		s.wantAlarm(false)
	})
	scenario(t, "an answer from before a new epoch is void", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		s.stream.Since = s.now.Add(90 * time.Minute)
		s.step("complete 1 waiting")
		s.step("complete 3 waiting")
	})
	scenario(t, "an edge that has not noticed a restore gives no mark", func(s *shop, pc *computer) {
		pc.deliver(10)
		s.step("complete 1 waiting")
		pc.deliver(20)
		s.step("complete 2 waiting")
		s.restore(pc, 10)
		s.stream.Settled = false
		s.step("complete 1 waiting")
		pc.ledger.Stored = 10
		pc.lose(fleet.HubRestored, 20)
		s.step("complete 1 gap:hub_restored:20 4 waiting")
	})
	scenario(t, "a loss that is reported before the restore is seen", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		pc.deliver(20)
		s.step("complete 2 waiting")
		s.restore(pc, 0)
		pc.ledger.Stored = 0
		pc.lose(fleet.HubDeleted, 20)
		s.step("complete 1 gap:hub_deleted:20 3 waiting")
	})
	scenario(t, "the hub's clock is ahead at a stop", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		s.now, pc.Clock = s.now.Add(100*time.Hour), -99*time.Hour
		pc.stop()
		s.step("complete 2 waiting")
	})
	scenario(t, "a copied store brings totals", func(s *shop, pc *computer) {
		pc.ledger.Stored = 50
		pc.ledger.Lost[fleet.Dropped].Add(7, start.Add(-time.Hour))
		s.stream.Settled = false
		s.step("unknown 0 complete 1 waiting")
		pc.deliver(7)
		s.step("unknown 0 complete 2 waiting")
	})
}

func TestLosses(t *testing.T) {
	scenario(t, "rises merge until they are closed", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		pc.lose(fleet.Dropped, 5)
		s.step("complete 1 gap:dropped:5 2 waiting")
		s.Acknowledge()
		s.wantAlarm(false)
		pc.lose(fleet.Dropped, 2)
		s.step("complete 1 gap:dropped:7 3 waiting")
		s.wantAlarm(true)
		s.closeGaps()
		s.wantAlarm(false)
		pc.lose(fleet.Dropped, 1)
		s.step("complete 1 closed:dropped:7 3 gap:dropped:1 4 waiting")
	})
	scenario(t, "a loss that is taken back waits for its messages", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		pc.lose(fleet.Unexported, 5)
		s.step("complete 1 gap:unexported:5 2 waiting")
		s.step("complete 1 gap:unexported:5 2 complete 3 waiting")
		pc.ledger, pc.row.Watermark = fleet.Ledger{Waiting: 5}, fleet.Watermark{}
		s.step("complete 1 waiting")
		pc.ledger.Waiting = 0
		s.step("complete 1 complete:unexported 2 complete 5 waiting")
	})
	scenario(t, "a loss gets another cause", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		pc.lose(fleet.Other, 5)
		s.step("complete 1 gap:other:5 2 waiting")
		pc.ledger = fleet.Ledger{}
		pc.lose(fleet.Damaged, 5)
		s.step("complete 1 gap:damaged:5 3 waiting")
	})
	scenario(t, "a provisional loss only waits", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		pc.lose(fleet.Dropped, 5)
		pc.row.Provisional = true
		s.step("complete 1 waiting")
	})
	scenario(t, "a restored edge, a crash, a clock and the hub's disk", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		pc.row.Epoch++
		s.step("complete 1 gap:edge_restored 2 waiting")
		pc.row.Uncounted = s.now
		s.step("complete 1 gap:edge_restored 2 gap:uncounted 3 waiting")
		pc.row.Watermark.Mistimed = s.now
		s.step("complete 1 gap:edge_restored 2 gap:uncounted 3 gap:clock:0 4 waiting")
		s.closeGaps()
		s.stream.Damaged = 9
		s.step("gap:hub_damaged:9 5 waiting")
	})
	scenario(t, "a wrong clock raises the alarm, but hides no loss", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		pc.row.Watermark.Mistimed = s.now
		s.step("complete 1 gap:clock:0 2 waiting")
		s.wantAlarm(true)
		s.closeGaps()
		s.wantAlarm(false)
		pc.lose(fleet.Dropped, 2)
		s.step("complete 1 closed:clock:0 2 gap:dropped:2 3 waiting")
		pc.row.Watermark.Mistimed = s.now
		s.step("complete 1 closed:clock:0 2 gap:dropped:2 3 gap:clock:0 4 waiting")
		if alarm := s.Summary().Alarm; alarm.Count != 2 {
			s.t.Errorf("the alarm is %v", alarm)
		}
	})
	scenario(t, "closed waiting time hides no later gap", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		pc.cut()
		s.step("complete 1 waiting")
		s.Close(Closure{Interval: Interval{start, s.now}, SignOff: SignOff{"admin", s.now, "refit"}, Waiting: true})
		s.step("complete 1 closed 2 waiting")
		pc.link()
		pc.lose(fleet.Dropped, 1)
		s.step("complete 1 gap:dropped:1 4 waiting")
	})
}

func TestReplacement(t *testing.T) {
	scenario(t, "a farewell, and a return", func(s *shop, old *computer) {
		s.step("complete 1 waiting")
		old.stop()
		s.step("complete 1 waiting")
		old.replace(2)
		s.step("complete 3 waiting")
		if !s.Exact([]string{"old"}) {
			s.t.Fatal("the ledger is in doubt after a farewell")
		}
		old.Dialed = s.now
		s.step("complete 1 waiting:returned")
		s.step("complete 1 waiting:returned")
		s.wantAlarm(false)
		old.link()
		s.step("complete 6 waiting")
		old.stop()
		s.step("complete 7 waiting")
	})
	scenario(t, "a stop before the invitation is no farewell", func(s *shop, old *computer) {
		s.step("complete 1 waiting")
		old.stop()
		s.step("complete 1 waiting")
		old.replace(0)
		s.step("complete 1 gap:edge_replaced 2 waiting")
		s.wantAlarm(true)
		old.Dialed = s.now
		s.step("complete 1 gap:edge_replaced 3 waiting")
		s.closeGaps()
		s.step("complete 1 closed:edge_replaced 4 complete 5 waiting")
		if s.wantAlarm(false); s.Exact([]string{"old"}) {
			s.t.Fatal("a signature has made the ledger exact")
		}
	})
	scenario(t, "a sign-off ends the time up to the join, until a dial", func(s *shop, old *computer) {
		s.step("complete 1 waiting")
		old.stop()
		s.step("complete 1 waiting")
		old.SignOff = SignOff{At: s.now, Reason: "dead"}
		s.step("complete 1 waiting")
		old.replace(1)
		s.step("complete 1 closed:edge_replaced:0 3 complete 4 waiting")
		s.wantAlarm(false)
		old.Dialed = s.now
		s.step("complete 1 closed 3 waiting:returned")
	})
	for name, after := range map[string]func(*shop, *computer){
		"a later link": func(s *shop, old *computer) {
			old.link()
			s.scan()
			old.cut()
		},
		"a refused dial": func(s *shop, old *computer) { old.Dialed = s.now },
	} {
		scenario(t, "a sign-off does not cover "+name, func(s *shop, old *computer) {
			s.step("complete 1 waiting")
			old.stop()
			s.step("complete 1 waiting")
			old.SignOff = SignOff{At: s.now, Reason: "dead"}
			after(s, old)
			old.replace(0)
			s.now = s.now.Add(time.Hour)
			s.scan()
			s.wantAlarm(true)
		})
	}
	scenario(t, "a collection fills the gap", func(s *shop, old *computer) {
		s.step("complete 1 waiting")
		old.cut()
		s.step("complete 1 waiting")
		old.replace(0)
		s.step("complete 1 gap:edge_replaced 2 waiting")
		old.link()
		old.Standing.Collected, old.ledger.Waiting = true, 30
		s.step("complete 1 waiting")
		old.ledger.Waiting = 0
		old.stop()
		s.step("complete 1 complete:edge_replaced 2 complete 5 waiting")
		s.wantAlarm(false)
	})
	scenario(t, "a stop with a backlog is no farewell", func(s *shop, old *computer) {
		s.step("complete 1 waiting")
		old.ledger.Waiting = 1
		s.step("complete 1 waiting")
		old.stop()
		old.replace(1)
		s.step("complete 1 gap:edge_replaced 2 waiting")
	})
}

func TestEndedExports(t *testing.T) {
	scenario(t, "removed, and then the stream goes back and returns", func(s *shop, pc *computer) {
		pc.deliver(10)
		s.step("complete 1 waiting")
		pc.deliver(20)
		s.plan.Exports, pc.row.Retired = nil, true
		s.step("complete 2 complete:ended")
		s.restore(pc, 10)
		s.step("complete 1 gap:hub_restored:20 2 complete:ended")
		s.wantAlarm(true)
		s.restore(pc, 30)
		s.step("complete 1 complete:hub_restored 2 complete:ended")
	})
	scenario(t, "another target, and back", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		s.plan.Exports, pc.row.To = exportTo("SALSE"), "SALSE"
		s.step("complete 1 gap:export_ended")
		s.wantAlarm(false)
		s.plan.Exports, pc.row.To = exportTo("SALES"), "SALES"
		s.step("complete 1 gap:export_ended 3 waiting")
	})
	scenario(t, "a mistake that never reaches the edge", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		pc.cut()
		s.plan.Exports = exportTo("SALSE")
		s.step("complete 1 waiting")
		s.plan.Exports = exportTo("SALES")
		pc.link()
		s.step("complete 3 waiting")
	})
	scenario(t, "an export that never ran leaves no book", func(s *shop, pc *computer) {
		pc.row.To = "OTHER"
		s.step("waiting")
		s.plan.Exports = exportTo("OTHER")
		if s.step("complete 2 complete:ended"); !s.Empty() {
			s.t.Fatal("the book stays")
		}
	})
}

func TestAComputerMovesToAnotherCluster(t *testing.T) {
	north, south := newShop(t), newShop(t)
	pc := north.join("pc")
	north.step("complete 1 waiting")
	pc.cut()
	north.plan.Exports, pc.Out, pc.Cause = nil, north.now.Add(time.Hour), Revoked
	north.step("complete 1 gap:edge_revoked 2 waiting")
	south.now = north.now
	south.join("pc")
	south.step("complete 3 waiting")
	if got := format(Periods([]Statement{north.Statement(), south.Statement()})); got != "complete 3 waiting" {
		t.Fatal(got)
	}
}

// The shop is switched off each night, and the hub restarts each week.
func TestAYearTakesNoMoreThanAMonth(t *testing.T) {
	s := newShop(t)
	pc := s.join("pc")
	pc.deliver(1e6) // so that no number gets more digits
	var sizes []int
	for day := range 365 {
		if epoch := s.stream.Epoch; day%7 == 0 {
			s.stream.Epoch = 100 + uint64(day)
			s.stream.Ends[s.stream.Epoch] = s.stream.Ends[epoch]
		}
		pc.link()
		for range 14 * 4 {
			s.now = s.now.Add(15 * time.Minute)
			pc.deliver(10)
			s.scan()
		}
		pc.stop()
		s.scan()
		s.now, sizes = s.now.Add(10*time.Hour), append(sizes, len(s.record()))
	}
	if periods := Periods([]Statement{s.Statement()}); sizes[364] > sizes[32] || len(periods) != 2 {
		t.Fatalf("%d bytes after a month, and %d after a year: %s", sizes[32], sizes[364], format(periods))
	}
}

func TestAFullBookForgetsItsOldestGaps(t *testing.T) {
	s := newShop(t)
	pc := s.join("pc")
	for i := range 2*maxEntries + 2 {
		s.now = s.now.Add(time.Hour)
		pc.lose(fleet.Rejected, uint64(i%2))
		s.scan()
	}
	periods := Periods([]Statement{s.Statement()})
	if len(s.Gaps) > maxEntries || Worst(periods, Interval{Until: start.Add(2 * time.Hour)}) != Unknown {
		t.Fatalf("%d gaps; the periods begin with %s", len(s.Gaps), format(periods[:3]))
	}
}
