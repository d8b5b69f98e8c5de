package scenario_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
)

// An export hands its backlog over and returns. A restored hub then gets all that it had from that export, once.
func TestKeepOutlastsARedirection(t *testing.T) {
	const (
		sales  = `{ subjects: ["a.>", "b.>"], to: SALES, keep: "7d" %s }`
		paused = `, schedule: "20:00-21:00"`
		before = "a.1 b.1 a.2 b.2 "
	)
	for name, c := range map[string]struct{ heirs, want string }{
		"a typo":               {`{ subjects: ["a.>", "b.>"], to: X, keep: "7d" }`, ""},
		"a merge without keep": {`{ subjects: ["a.>", "b.>", "c.>"], to: X }`, ""},
		"a split":              {`{ subjects: ["a.>"], to: X }, { subjects: ["b.>"], to: Y }`, ""},
		"an heir that waits":   {`{ subjects: ["a.>", "b.>"], to: X` + paused + ` }`, "a.3 b.3 a.4 b.4 "},
		"one of two waits":     {`{ subjects: ["a.>"], to: X }, { subjects: ["b.>"], to: Y` + paused + ` }`, "b.3 b.4 "},
		"a stranded part":      {`{ subjects: ["b.>"], to: X }`, "a.3 a.4 "},
	} {
		for _, crashes := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", crashes ", crashes), func(t *testing.T) {
				runGuardedPlant(t, "", registry.Rights{Streams: []string{"SALES", "X", "Y"}}, func(p *guardedPlant) {
					settle := func() {
						if crashes {
							p.reboot(0)
						}
						time.Sleep(10 * time.Second)
					}
					export := func(list string) {
						p.edge.Configure("exports: ["+list+"]", "")
						p.Must("reload", p.edge.Reload())
						settle()
					}
					sell := func(subjects ...string) {
						for _, subject := range subjects {
							_, err := p.sensor.Publish(subject, nil)
							p.Must("publish", err)
						}
						time.Sleep(5 * time.Second)
					}
					export(fmt.Sprintf(sales, ""))
					sell("a.1", "b.1")
					backup, err := p.hub.Backup()
					p.Must("back up", err)
					sell("a.2", "b.2")
					export(fmt.Sprintf(sales, paused))
					sell("a.3", "b.3", "a.4", "b.4")
					export(c.heirs)
					export(fmt.Sprintf(sales, ""))
					sell("a.5")
					want := before + c.want + "a.5"
					for restores := range 3 {
						if restores > 0 {
							p.restoreHub(backup)
						}
						n := uint64(len(strings.Fields(want)))
						p.awaitStored("SALES", n)
						settle()
						p.wantSubjects("SALES", want)
						st, err := p.edge.Status()
						p.Must("status", err)
						if l := st.Hub.Exports[0].Ledger; l != (fleet.Ledger{Stored: n}) {
							p.T.Errorf("after %d restores: %d stored, %d waiting, %d superseded, %v", restores, l.Stored, l.Waiting, l.Superseded, l.Details())
						}
						r, err := p.hub.Edges()
						p.Must("list the edges", err)
						for _, x := range r.Edges[0].Exports {
							if x.Ledger == nil {
								p.T.Errorf("after %d restores, the hub lists %s to %s without a ledger", restores, x.Stream, x.To)
							}
						}
					}
				})
			})
		}
	}
}
