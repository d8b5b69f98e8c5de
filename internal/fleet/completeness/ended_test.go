package completeness

import (
	"testing"

	"petiole/internal/fleet"
)

func TestAccidentsAfterAnExportHasEnded(t *testing.T) {
	scenario(t, "at the edge", func(s *shop, pc *computer) {
		const closed = "complete 1 closed:export_ended"
		s.step("complete 1 waiting")
		s.plan.Exports, pc.row.Retired = exportTo("OTHER"), true
		s.step("complete 1 gap:export_ended")
		s.closeGaps()
		pc.row.Epoch++
		s.step(closed)
		pc.row.Uncounted, pc.row.Watermark.Mistimed = s.now, s.now
		s.step(closed)
		s.wantAlarm(false)
	})
	scenario(t, "at the hub", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		s.plan.Exports, pc.row.Retired = nil, true
		s.step("complete 2 complete:ended")
		s.stream.Damaged = 9
		s.step("gap:hub_damaged:9 2 complete:ended")
	})
	scenario(t, "a restore brings the export back", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		s.plan.Exports, pc.row.Retired = nil, true
		s.step("complete 2 complete:ended")
		pc.row.Epoch, pc.row.Retired = 2, false
		s.step("complete 2 gap:edge_restored 3 waiting")
	})
}

func TestAnExportEndsWithABacklog(t *testing.T) {
	scenario(t, "it is a gap", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		s.plan.Exports, pc.row.Retired = nil, true
		pc.lose(fleet.Unexported, 5)
		s.step("complete 1 gap:unexported:5 2 complete:ended")
		s.wantAlarm(true)
	})
}

func TestOnlyARemainingEdgeIsUnexported(t *testing.T) {
	scenario(t, "until it is revoked", func(s *shop, pc *computer) {
		s.step("complete 1 waiting")
		s.plan.Exports, pc.row.Retired = nil, true
		for _, want := range []bool{true, false} {
			if s.step("complete 2 complete:ended"); s.Statement().Unexported != want {
				s.t.Fatalf("Unexported is not %t", want)
			}
			pc.Out, pc.Cause = s.now, Revoked
		}
	})
}
