package bridges

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	"petiole/test/scenario"
)

// admit lets m join a hub, and export to SALES under a prefix.
func (w *world) admit(m, above *scenario.Machine, x plan.Export, prefix string) {
	x.To, x.Prefix = "SALES", prefix
	var token string
	w.Await("invite "+m.Name, func() (err error) {
		token, err = above.Invite(m.Name, registry.Rights{Exports: []plan.Export{x}})
		return err
	})
	w.Must("join", m.Join(token))
	time.Sleep(5 * time.Second)
}

// addSeller returns the function with which a new edge publishes.
func (w *world) addSeller(name string, above *scenario.Machine, prefix string) func(subj, payload string) {
	edge := w.Edge("", name)
	w.admit(edge, above, plan.Export{Subjects: []string{"data.>", "log.>"}}, prefix)
	js, err := w.Connect(edge, nats.NoReconnect()).JetStream()
	w.Must("use JetStream", err)
	return func(subj, payload string) {
		_, err := js.Publish(subj, []byte(payload))
		w.Must("publish", err)
		time.Sleep(time.Minute)
	}
}

// addPlant returns the site hull.
func (w *world) addPlant() *scenario.Machine {
	plant := w.Hubs("", "hull")[0]
	w.admit(plant, w.hub, plan.Export{Stream: "SALES"}, "hull")
	return plant
}

func feeding(subjects, out string) string {
	return ours(login+`as: onward, in: "+/cmd/#", out: [`+out+`]`) + `deliver: [{ stream: SALES, subjects: [` + subjects + `] }]`
}

// selecting is [feeding] without `in`.
func selecting(subjects, out string) string {
	return ours(login+`as: onward, out: [`+out+`]`) + `deliver: [{ stream: SALES, subjects: [` + subjects + `] }]`
}

func TestPlantBehindPatternsForOnePrefix(t *testing.T) {
	const bothSubjects = `"*.data.>", "*.*.data.>"`
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			run(t, nodes, feeding(`"*.data.>"`, `"+/data/#"`), func(w *world) {
				w.subscribe(w.cloud, "#")
				york, gateway := w.addSeller("york", w.hub, "york"), w.addSeller("gw", w.addPlant(), "gw")
				york("data.sale", "1")
				gateway("data.sale", "skipped")
				york("data.sale", "2")
				w.expect(w.cloud, "1", "2")
				w.wantText(health.DeliveryLost, `add "*.*.data.>" to its`)
				w.wantText(health.BridgeDropped, "add \"+/+/data/#\" to `out`")

				for _, m := range w.hubs {
					_ = m.Ack(health.BridgeDropped) // only the stream's leader has the alarm
				}
				w.reload(feeding(bothSubjects, `"+/data/#"`), w.hubs...)
				gateway("data.sale", "skipped again")
				w.well(w.hubs...)

				w.reload(feeding(bothSubjects, `"+/data/#", "+/+/data/#"`), w.hubs...)
				time.Sleep(10 * time.Second)
				gateway("data.sale", "3")
				york("data.sale", "4")
				w.expect(w.cloud, "3", "4")
				w.well(w.hubs...)
			})
		})
	}
}

func TestNewPrefixIsQuestioned(t *testing.T) {
	for name, c := range map[string]struct{ subjects, out, reader string }{
		"deliver": {`"*.data.>"`, `"+/data/#"`, "`deliver`"},
		"out":     {`"*.data.>", "uk.*.data.>"`, `"+/data/#"`, "bridge main"},
		"neither": {`"*.data.>", "uk.*.data.>"`, `"+/data/#", "uk/+/data/#"`, ""},
	} {
		t.Run(name, func(t *testing.T) {
			settings := selecting(c.subjects, c.out)
			run(t, 1, settings, func(w *world) {
				w.addSeller("york", w.hub, "york")("data.sale", "1")
				x := plan.Export{Subjects: []string{"data.>", "log.>"}, To: "SALES"}
				req := planning.SetRequest{Pattern: "york", Edit: registry.Edit{Prefix: new("uk.york"), Entries: registry.Rights{Plan: plan.Plan{Exports: []plan.Export{x}}}}}
				err := w.hub.Do(req.Command(), req, &[]planning.SetResult{})
				if (err == nil) != (c.reader == "") || err != nil && !strings.Contains(err.Error(), c.reader) {
					w.T.Errorf("got %v, want a refusal that names %q", err, c.reader)
				}
			})
		})
	}
}

func TestSiteWarnsOfANewPrefix(t *testing.T) {
	run(t, 1, selecting(`"*.*.data.>"`, `"+/+/data/#"`), func(w *world) {
		plant := w.addPlant()
		w.addSeller("gw", plant, "gw")("data.sale", "1")
		x := plan.Export{Subjects: []string{"data.>", "log.>"}, To: "SALES"}
		req := planning.SetRequest{Pattern: "gw", Edit: registry.Edit{Prefix: new("gw.hall1"), Entries: registry.Rights{Plan: plan.Plan{Exports: []plan.Export{x}}}}}
		err := plant.Do(req.Command(), req, &[]planning.SetResult{})
		if !strings.Contains(fmt.Sprint(err), "gw gets another prefix in SALES, which head office reads") {
			w.T.Errorf("got %v", err)
		}
	})
}

func TestWhichOmissionsRaiseAnAlarm(t *testing.T) {
	for name, c := range map[string]struct {
		subjects, out   string
		york, gw, subj  string // the prefixes, and the subject at gw
		direct          bool   // gw is not below the plant
		deliver, bridge string // the patterns to add
	}{
		"only out":      {`"*.data.>", "hull.>"`, `"+/data/#"`, "york", "gw", "data.sale", false, "", `"+/+/data/#"`},
		"longer prefix": {`"*.data.>"`, `"+/data/#"`, "york", "eu.north.gw", "data.sale", true, `"*.*.*.data.>"`, `"+/+/+/data/#"`},
		"longer below":  {`"*.data.>"`, `"+/data/#"`, "york", "hall1.gw", "data.sale", false, `"*.*.*.data.>"`, `"+/+/+/data/#"`},
		"fixed word":    {`"shops.*.data.>"`, `"shops/+/data/#"`, "shops.york", "shops.gw", "data.sale", false, `"*.shops.*.data.>"`, `"+/shops/+/data/#"`},
		"named edges":   {`"york.data.>", "gw.*.sale"`, `"york/data/#", "gw/+/sale"`, "york", "gw", "data.sale", false, "", ""},
		"other subject": {`"*.data.>"`, `"+/data/#"`, "york", "gw", "log.data.x", true, "", ""},
		"other below":   {`"*.data.>", "*.*.data.>"`, `"+/data/#", "+/+/data/#"`, "york", "gw", "log.data.x", false, "", ""},
	} {
		t.Run(name, func(t *testing.T) {
			settings := selecting(c.subjects, c.out)
			run(t, 1, settings, func(w *world) {
				above := w.hub
				if !c.direct {
					above = w.addPlant()
				}
				w.addSeller("york", w.hub, c.york)("data.sale", "1")
				w.addSeller("gw", above, c.gw)(c.subj, "2")
				w.wantText(health.DeliveryLost, c.deliver)
				w.wantText(health.BridgeDropped, c.bridge)
			})
		})
	}
}
