package completeness

import (
	"testing"
	"time"

	"petiole/internal/fleet"
)

// adopt begins the log an hour later, from the record of a hub that had no logs.
func (s *shop) adopt(pc *computer) {
	s.now = s.now.Add(time.Hour)
	x := fleet.Export{ExportReport: pc.row}
	x.SetLedger(pc.ledger)
	s.Began, pc.Exports, pc.ended = s.now, []fleet.Export{x}, false
	s.Adopt(&pc.Edge, &x)
}

func TestAdopt(t *testing.T) {
	scenario(t, "a swap has ended with a clean stop", func(s *shop, pc *computer) {
		pc.replace(0)
		pc.stop()
		s.adopt(pc)
		s.step("unknown 1 complete 2 waiting")
		s.wantAlarm(false)
	})
	scenario(t, "a signature for the past accepts nothing else", func(s *shop, pc *computer) {
		s.adopt(pc)
		pc.lose(fleet.Dropped, 1)
		s.step("unknown 1 gap:dropped:1 2 waiting")
		s.Close(Closure{Since: start, SignOff: SignOff{"admin", s.now, "compared"}, Unknown: true})
		s.step("unknown 0 closed:unproven 1 gap:dropped:1 2 complete 3 waiting")
	})
	scenario(t, "a swap has left a backlog", func(s *shop, pc *computer) {
		pc.replace(0)
		pc.ledger.Waiting = 1
		pc.stop()
		s.adopt(pc)
		s.step("unknown 1 gap:edge_replaced 1 waiting")
	})
	scenario(t, "an edge without ledgers is upgraded before it links", func(s *shop, pc *computer) {
		pc.KnowsRules = false
		pc.cut()
		s.adopt(pc)
		s.step("unknown")
		pc.KnowsRules = true
		pc.link()
		s.step("unknown 3 waiting")
		s.step("unknown 3 complete 4 waiting")
	})
}
