package book

import (
	"testing"

	"petiole/internal/fleet"
)

func TestDetourThatNoScanHasSeen(t *testing.T) {
	other := func(stored uint64, retired bool) []fleet.Export {
		x := fleet.Export{ExportReport: fleet.ExportReport{Subjects: []string{"pos.>"}, To: "SALSE", Key: ">SALSE", Retired: retired}}
		x.SetLedger(fleet.Ledger{Stored: stored})
		return []fleet.Export{x}
	}
	scenario(t, "instead", func(s *shop, pc *computer) {
		pc.Former = other(5, true) // it precedes the book
		s.step("complete 1 waiting")
		pc.Former = other(6, true)
		s.step("complete 1 gap:export_ended 2 waiting")
		s.step("complete 1 gap:export_ended 2 complete 3 waiting")
	})
	scenario(t, "beside", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		pc.Former = other(5, false)
		s.step("complete 2 waiting")
		pc.Former = other(6, true)
		s.step("complete 3 waiting")
	})
}
