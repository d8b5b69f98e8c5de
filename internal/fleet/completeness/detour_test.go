package completeness

import (
	"testing"
	"time"

	"petiole/internal/fleet"
)

func TestDetourThatNoScanHasSeen(t *testing.T) {
	other := func(stored uint64, retired bool) []fleet.Export {
		x := fleet.Export{Subjects: []string{"pos.>"}, To: "SALSE", Key: ">SALSE", Retired: retired}
		x.SetLedger(fleet.Ledger{Stored: stored})
		return []fleet.Export{x}
	}
	scenario(t, "instead", func(s *shop, pc *computer) {
		pc.Former = other(5, true) // it precedes the log
		s.step("complete 1 waiting")
		pc.Former = other(6, true)
		s.step("complete 1 gap:export_ended 2 waiting")
		s.step("complete 1 gap:export_ended 2 complete 3 waiting")
	})
	for sold, want := range map[time.Duration]string{-time.Minute: "complete 4 waiting", time.Minute: "complete 2 gap:export_ended 4 waiting"} {
		scenario(t, "around a return", func(s *shop, pc *computer) {
			s.step("complete 1 waiting")
			s.plan.Exports, pc.row.Retired = nil, true
			s.step("complete 2 complete:ended")
			pc.cut()
			s.plan.Exports, pc.row.Retired = exportTo("SALES"), false
			s.step("complete 2 waiting:returned")
			pc.Former = other(5, true)
			pc.Former[0].LastMessage = s.now.Add(sold)
			pc.link()
			s.step(want)
		})
	}
	scenario(t, "beside", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		pc.Former = other(5, false)
		s.step("complete 2 waiting")
		pc.Former = other(6, true)
		s.step("complete 3 waiting")
	})
}
