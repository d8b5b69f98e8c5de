package completeness

import (
	"testing"
	"time"
)

func TestReusedIDs(t *testing.T) {
	scenario(t, "only a closure ends the gap", func(s *shop, pc *computer) {
		pc.ledger.Repeated = 9
		s.step("complete 1 waiting")
		pc.ledger.Reused.Add(5, s.now)
		s.step("complete 1 gap:reused_id:5 2 waiting")
		s.wantAlarm(false)
		pc.ledger.Reused.Msgs = 0 // as after a power cut, or a run of an older version
		s.step("complete 1 gap:reused_id:5 2 complete 3 waiting")
		s.closeGaps()
		pc.ledger.Reused.Add(2, s.now)
		s.step("complete 1 closed:reused_id:5 2 complete 3 gap:reused_id:2 4 waiting")
	})
	scenario(t, "the count precedes the hub's upgrade", func(s *shop, pc *computer) {
		s.adopt(pc)
		pc.ledger.Reused.Add(5, start)
		s.step("unknown 1 complete 2 waiting")
		pc.ledger.Reused.Add(1, start) // the edge's clock is slow
		s.step("unknown 1 complete 2 gap:reused_id:1 3 waiting")
	})
	scenario(t, "the count follows the hub's upgrade", func(s *shop, pc *computer) {
		s.adopt(pc)
		pc.ledger.Reused.Add(5, s.now)
		s.step("unknown 1 gap:reused_id:5 2 waiting")
	})
	scenario(t, "a copied store brings a count", func(s *shop, pc *computer) {
		pc.ledger.Reused.Add(5, start.Add(-time.Hour))
		s.step("unknown 0 complete 1 waiting")
	})
}
