package scenario_test

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
)

// runTime returns the seconds for which the summaries in the hub's stream RUN say that the press has run.
func (p *guardedPlant) runTime() (seconds float64) {
	sub, err := p.office.SubscribeSync("", nats.BindStream("RUN"), nats.OrderedConsumer())
	p.Must("read", err)
	for m, err := sub.NextMsg(time.Second); err == nil; m, err = sub.NextMsg(time.Second) {
		var summary struct {
			Fields map[string]struct{ Integral float64 }
		}
		p.Must("decode", json.Unmarshal(m.Data, &summary))
		seconds += summary.Fields["value"].Integral
	}
	return seconds
}

// The press runs for 20 minutes, and the rule is edited after five and a half.
func TestRunTimeOutlastsAnEdit(t *testing.T) {
	for rule, want := range map[string]int{
		"every=1m hold=1h stats=last,max": 20 * 60,
		"every=5m hold=2h":                20 * 60,
		"every=10s hold=10m":              10 * 60,
		"every=1m read=json":              330,
	} {
		t.Run(rule, func(t *testing.T) {
			runGuardedPlant(t, "", plantExport("RUN", "every=1m hold=1h stats=last"), func(p *guardedPlant) {
				time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute)))
				p.measure(1, "true", 330*time.Second)
				p.Must("edit the rule", p.hub.Set("plant", registry.Edit{Entries: plantExport("RUN", ""), Reduce: &rule}))
				time.Sleep(870 * time.Second)
				p.measure(1, "false", 10*time.Minute)
				if ran := p.runTime(); time.Duration(ran*1e9).Round(time.Second) != time.Duration(want)*time.Second {
					p.T.Errorf("the press has run for %v s, want %d", ran, want)
				}
				wantAlarms(p.Site, "", p.hub, p.edge)
			})
		})
	}
}
