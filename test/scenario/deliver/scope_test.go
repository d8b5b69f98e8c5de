package deliver

import (
	"testing"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
)

func unprefixed(subjects ...string) plan.Plan {
	return plan.Plan{Exports: []plan.Export{{Subjects: subjects, To: "DATA"}}}
}

func TestEdgeDeliversOnlyTheSubjectsOfItsPlan(t *testing.T) {
	eachHub(t, func(w *world) {
		w.join(unprefixed("york.data.>"))
		sub := w.listen(w.hub, "*.data.>")
		w.reload(withMQTT+`exports: [{ subjects: "hull.data.>", to: DATA }]`, w.edge)
		time.Sleep(5 * time.Second)
		_, err := w.jetStream(w.edge).Publish("hull.data.stop", []byte("1"))
		w.Must("publish", err)
		w.shows(w.edge, health.ExportFailing, "--publish hull.data.stop")
		w.equal("the hub", heard(sub), nil)

		right := registry.Rights{Extra: plan.Rights{Publish: plan.Permission{Allow: []string{"hull.data.stop"}}}}
		w.Must("follow the remedy", w.hub.Set("plant", registry.Edit{Entries: right}))
		time.Sleep(2 * time.Minute)
		w.equal("the hub", heard(sub), []int{1})
	})
}

func TestBacklogOfARemovedSubjectIsDelivered(t *testing.T) {
	eachHub(t, func(w *world) {
		w.join(unprefixed("york.data.>", "hall.data.>"))
		sub, js := w.listen(w.hub, "*.data.>"), w.jetStream(w.edge)
		w.Cut(w.edge, w.hubs...)
		w.Must("narrow the export", w.hub.Set("plant", registry.Edit{Entries: registry.Rights{Plan: unprefixed("york.data.>")}}))
		_, err := js.Publish("hall.data.a", []byte("1"))
		w.Must("publish", err)
		w.Net.Heal()
		time.Sleep(2 * time.Minute)
		w.equal("the hub", heard(sub), []int{1})
	})
}
