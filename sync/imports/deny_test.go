package imports

import (
	"strings"
	"testing"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"

	"petiole/internal/fleet/plan"
)

// plans sets the edge's imports through a plan, at an edge whose owner denies a subject.
func (r *rig) plans(deny string, imports ...string) {
	r.settings = plan.Merge(&plan.Local{Deny: []string{deny}}, &plan.Plan{Imports: parseImports(imports)})
	r.edgeFeeds.Set(r.settings)
}

// An import continues with its filter if the edge refuses a wider one. If that filter is denied too, it
// gets nothing new, and keeps its consumers until it leaves the plan.
func TestRefusedEditKeepsTheImport(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		r.stream(natsjs.StreamConfig{})
		r.publish("s.a=1")
		r.plans("s.hr", "S:s.a")
		r.connect()
		r.await(Current, "")
		must(r.edge.js.CreateConsumer(r.ctx, "S", natsjs.ConsumerConfig{Durable: "C"}))
		r.plans("s.hr", "S")
		r.disconnect()
		r.killEdge()
		r.connect()
		r.publish("s.hr=2", "s.a=3")
		r.expect("S", "1=1 3=3")
		equal(t, "delivered", len(must(r.fetch("C", 9, true))), 2)
		r.plans("s.>", "S")
		time.Sleep(time.Second)
		r.publish("s.a=4")
		time.Sleep(time.Minute)
		r.expect("S", "1=1 3=3")
		r.await(Offline, "link { deny }")
		r.plans("hr", "S:s.*")
		r.expect("S", "1=1 2=2 3=3 4=4")
		equal(t, "delivered after the pause", len(must(r.fetch("C", 9, true))), 1)
		r.plans("s.>")
		r.expect("S", "")
	})
}

// A stream that is named like a bucket brings no denied subject.
func TestDenyIgnoresTheName(t *testing.T) {
	for _, cfg := range []natsjs.StreamConfig{
		{Name: "KV_B", Subjects: []string{"hr"}},
		{Name: "KV_B", Sources: []*natsjs.StreamSource{{Name: "HR"}}},
	} {
		simulate(t, func(t *testing.T, r *rig) {
			if cfg.Sources != nil {
				must(r.hub.js.CreateStream(r.ctx, natsjs.StreamConfig{Name: "HR", Subjects: []string{"hr"}}))
			}
			must(r.hub.js.CreateStream(r.ctx, cfg))
			r.publish("hr=1")
			time.Sleep(time.Second)
			r.plans("hr", "KV_B")
			r.connect()
			r.await(Building, "link { deny }")
		})
	}
}

// The hub cannot widen the writes of an import that the owner has approved.
func TestApprovedImportKeepsItsWrites(t *testing.T) {
	simulate(t, func(t *testing.T, r *rig) {
		cfg := r.stream(natsjs.StreamConfig{}).CachedInfo().Config
		r.settings = plan.Merge(&plan.Local{Plan: plan.Ask}, &plan.Plan{Imports: parseImports([]string{"S"})})
		r.edgeFeeds.Set(r.settings)
		r.connect()
		r.await(Current, "")
		cfg.Subjects = []string{"s.>", "hr.>"}
		expect := func(want string) {
			time.Sleep(time.Minute)
			var subjects []string
			for _, route := range writeRoutes(r.settings, r.edge.engine.Streams()) {
				subjects = append(subjects, route.subject)
			}
			equal(t, "subjects that take writes", strings.Join(subjects, " "), want)
		}
		must(r.hub.js.UpdateStream(r.ctx, cfg))
		expect("s.>")
		check(r.hub.js.DeleteStream(r.ctx, "S"))
		must(r.hub.js.CreateStream(r.ctx, cfg))
		expect("s.>")
		r.imports("S")
		expect("s.> hr.>")
	})
}
