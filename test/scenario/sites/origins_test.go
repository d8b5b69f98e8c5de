package sites

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/sinks/sink"
	"petiole/internal/fleet/plan"
	"petiole/storage"
	"petiole/sync/reduce"
	"petiole/test/scenario"
)

// wantRowsByEdge waits until a sink of SALES would have that many rows of each edge, and returns them by their IDs.
func (w *world) wantRowsByEdge(hub *scenario.Machine, want map[string]int) (rows map[[16]byte]sink.Row) {
	w.T.Helper()
	w.shows("the rows at "+hub.Name, fmt.Sprint(want), func() any {
		rows = map[[16]byte]sink.Row{}
		if st, ok := hub.Node().Engine.StreamOf("$G", "SALES"); ok {
			w.Must("read", st.Range(1, func(m storage.Message) bool { r := sink.NewRow(&m); rows[r.ID] = r; return true }))
		}
		got := map[string]int{}
		for _, r := range rows {
			got[r.Edge]++
		}
		return got
	})
	return rows
}

// addPlainGateway joins an edge whose export asks for no origin.
func (w *world) addPlainGateway(name string, plant *scenario.Machine, settings plan.ExportSettings) *scenario.Machine {
	m, rights := w.Edge("", name), exporting("", "pos.>")
	rights.Exports[0].ExportSettings = settings
	w.join(m, plant, name, rights)
	return m
}

func TestRowsSurviveThePlantsRestore(t *testing.T) {
	run(t, func(w *world) {
		plant, keep := w.Hubs("", "plant")[0], plan.ExportSettings{Keep: "7d"}
		one, two := w.addPlainGateway("one", plant, keep), w.addPlainGateway("two", plant, keep)
		w.sell(one, 1)
		w.wantRowsByEdge(plant, map[string]int{"one": 1})
		w.join(plant, w.office, "plant", exporting("SALES"))
		w.wantSales()
		backup, err := plant.Backup()
		w.Must("back up", err)
		for range 3 {
			w.sell(two, 1)
			w.sell(one, 1)
			w.wantSales()
		}
		plant.PowerCut()
		w.office.PowerCut()
		w.sell(one, 1)
		w.sell(two, 1)
		sold := time.Now()
		time.Sleep(time.Minute)
		plant.Restore(backup)
		plant.Start()
		w.office.Start()
		for _, r := range w.wantRowsByEdge(w.office, map[string]int{"plant / one": 5, "plant / two": 4}) {
			if r.Time.After(sold) {
				w.T.Errorf("%s has the time %v, but was sold by %v", r.Payload, r.Time, sold)
			}
		}
		w.wantSales()
	})
}

func TestOriginsNestOnEachReplica(t *testing.T) {
	run(t, func(w *world) {
		nodes, plant := w.Hubs("", "a", "b", "c"), w.Hubs("", "plant")[0]
		w.Await("add SALES", func() error { return errorOf(w.js(nodes[0]).AddStream(&nats.StreamConfig{Name: "SALES", Replicas: 3})) })
		w.Must("add SALES", errorOf(w.js(plant).AddStream(&nats.StreamConfig{Name: "SALES", Subjects: []string{"own"}})))
		w.join(plant, nodes[0], "plant", exporting("SALES"))
		gateway := w.addPlainGateway("gw", plant, plan.ExportSettings{Reduce: "every=10s"})
		w.Await("read", func() error { return errorOf(w.js(gateway).Publish("pos.temp", []byte("21"))) })
		w.wantRowsByEdge(nodes[0], map[string]int{"plant / gw": 1})

		summary, err := w.js(plant).GetMsg("SALES", 1)
		w.Must("get the summary", err)
		w.Must("copy its headers", errorOf(w.js(plant).PublishMsg(&nats.Msg{Subject: "own", Header: summary.Header})))
		nodes[1].PowerCut()
		nodes[1].Start()
		for _, m := range nodes {
			w.wantRowsByEdge(m, map[string]int{"plant / gw": 1, "plant": 1})
		}
		st, _ := nodes[1].Node().Engine.StreamOf("$G", "SALES")
		w.Must("read", st.Range(1, func(m storage.Message) bool {
			if !reduce.IsSummary(m.Header) {
				w.T.Errorf("%q is no summary any more", m.Header)
			}
			return false
		}))
	})
}

// An edge whose name only looks like that of a site's edge is another sender.
func TestDeliveryDoesNotReturnToItsSite(t *testing.T) {
	run(t, func(w *world) {
		w.office.Configure(`deliver: [{ stream: SALES, subjects: "*.pos.>" }]`, "")
		w.Must("reload", w.office.Reload())
		plant, rights := w.Hubs("", "plant")[0], exporting("SALES")
		rights.Live = []plan.Live{{Broadcast: "*.pos.>"}}
		w.join(plant, w.office, "plant", rights)
		gateway, other := w.addPlainGateway("gw", plant, plan.ExportSettings{}), w.Edge("", "other")
		w.join(other, w.office, "plant / other", exporting("", "pos.>"))
		below, err := w.conn(plant).SubscribeSync("*.pos.sale")
		w.Must("subscribe", err)
		w.Await("the interest", func() error {
			w.Must("publish", w.conn(w.office).Publish("office.pos.sale", nil))
			return errorOf(below.NextMsg(time.Second))
		})
		above, err := w.conn(w.office).SubscribeSync("*.pos.sale")
		w.Must("subscribe", err)
		w.Must("flush", w.conn(w.office).Flush())
		wantNext := func(sub *nats.Subscription, edge string) {
			w.T.Helper()
			if m, err := sub.NextMsg(time.Minute); err != nil || m.Header.Get("Petiole-Edge") != edge {
				w.T.Fatalf("got %+v, want a sale of %s (%v)", m, edge, err)
			}
		}
		w.sell(gateway, 1)
		wantNext(above, "plant / gw")
		w.sell(other, 1)
		wantNext(below, "plant / other")
	})
}
