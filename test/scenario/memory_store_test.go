package scenario_test

import (
	"testing"

	"petiole/internal/base/health"
	"petiole/test/scenario"
)

func TestStoreInMemoryIsANoteInBothStatuses(t *testing.T) {
	runGuardedPlant(t, "", plantExport("PLANT", ""), func(p *guardedPlant) {
		for _, inMemory := range []bool{true, false} {
			p.edge.Stop()
			p.edge.Disk.Volatile = inMemory
			p.edge.Start()
			wantAlarms(p.Site, "", p.edge, p.hub)
			for _, m := range []*scenario.Machine{p.edge, p.hub} {
				st, err := m.Status()
				p.Must("status", err)
				if st.Conditions.Has(health.StoreInMemory) != inMemory {
					p.T.Errorf("in memory: %v, but %s reports %v", inMemory, m.Name, st.Conditions)
				}
			}
		}
	})
}
