package regions

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/hub/fleet/tracker"
	"petiole/internal/testkit/effort"
)

func (w *world) requestMove(stream string, to *region) error {
	info, err := w.north.js().StreamInfo(stream)
	if err != nil {
		return err
	}
	info.Config.Placement = &nats.Placement{Cluster: to.name}
	return errorOf(w.north.js().UpdateStream(&info.Config))
}

// move moves a stream while the shops sell. They must see no failure.
func (w *world) move(stream string, to *region, shops ...*client) {
	w.T.Helper()
	w.Await("the move of "+stream, func() error { return w.requestMove(stream, to) })
	w.Await("the arrival of "+stream, func() error {
		for range 10 {
			w.sell(1, shops...)
			for _, shop := range shops {
				r, _ := shop.Node().Fleet()
				if e := r.Edges[0]; e.Exports[0].Error+e.Imports[0].Error+e.Obstacle != "" {
					w.T.Fatalf("%s notices the move: %+v", shop.Name, e)
				}
			}
		}
		info, err := to.js().StreamInfo(stream)
		if err == nil && info.Cluster.Name != to.name {
			err = fmt.Errorf("it is in %s", info.Cluster.Name)
		}
		return err
	})
}

func (w *world) wantRefusal(stream, want string) {
	w.T.Helper()
	if err := w.requestMove(stream, w.south); !strings.Contains(fmt.Sprint(err), want) {
		w.T.Fatalf("the move of %s gets %v, want %q", stream, err, want)
	}
}

func (w *world) reload(r *region, settings string) {
	for _, m := range r.nodes {
		m.Configure(settings, "")
		w.Must("reload "+m.Name, m.Reload())
	}
}

// importUID changes if the shop rebuilds its import.
func importUID(shop *client) [16]byte {
	st, _ := shop.Node().Engine.Stream(prices)
	return st.UID()
}

func TestShopsAndSinkSeeOnlyANewLeader(t *testing.T) {
	for _, nodes := range effort.Pick([]int{1}, []int{1, 3}) {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			run(t, nodes, func(w *world) {
				oslo, rome := w.open(w.north, "oslo", "", shopRights()), w.open(w.south, "rome", "", shopRights())
				riga := w.open(w.north, "riga", "", shopRights()) // it is off during each move
				w.sell(3, oslo, rome, riga)
				w.wantRows()
				w.wantPrice("2.00", oslo, rome, riga)
				uids := func() [3][16]byte { return [...][16]byte{importUID(oslo), importUID(rome), importUID(riga)} }
				before := uids()
				w.wantWell(oslo, rome, riga)
				for _, to := range []*region{w.south, w.north} {
					riga.Stop()
					w.move("SALES", to, oslo, rome)
					w.move(prices, to, oslo, rome)
					time.Sleep(5 * time.Second) // the tracker scans
					for _, e := range w.list(w.north).Edges {
						if e.Exports[0].Lost > 0 || !e.Imports[0].Current {
							w.T.Errorf("after the move to %s: %+v", to.name, e)
						}
					}
					riga.Start()
					w.sell(1, oslo, rome, riga)
					w.setPrice(to.name)
					w.wantPrice(to.name, oslo, rome, riga)
					w.wantRows()
					w.wantWell(oslo, rome, riga)
					if s := w.leader(to, "SALES").Node().FeatureStatus().Sinks[0]; !s.Writer || len(s.Events) > 0 || s.Repeated > 0 {
						w.T.Errorf("the sink in %s: %+v", to.name, s)
					}
				}
				if uids() != before {
					w.T.Error("a shop has rebuilt its import")
				}
			})
		})
	}
}

// An export creates a stream that no cluster lists, so the clusters must list a moving one at each moment.
func TestShopsOutlastAFaultDuringAMove(t *testing.T) {
	effort.Long(t)
	faults := map[string]func(*world){
		"cut":   (*world).cutGateway,
		"north": func(w *world) { w.north.PowerCut() },
		"south": func(w *world) { w.south.PowerCut() },
	}
	for name, fault := range faults {
		for _, delay := range []int{0, 40, 60, 70, 75, 80, 85, 90, 100, 120} { // the stream is halted at 80
			t.Run(fmt.Sprint(name, " after ", delay, " ms"), func(t *testing.T) {
				run(t, 1, func(w *world) {
					oslo, rome := w.open(w.north, "oslo", "", shopRights()), w.open(w.south, "rome", "", shopRights())
					w.sell(1, oslo, rome)
					w.wantRows()
					w.sell(1, oslo, rome)
					w.Must("move", w.requestMove("SALES", w.south))
					time.Sleep(time.Duration(delay) * time.Millisecond)
					fault(w)
					w.sell(1, oslo, rome)
					time.Sleep(20 * time.Second)
					w.Net.Heal()
					w.north.Start()
					w.south.Start()
					w.leader(w.south, "SALES")
					w.sell(1, oslo, rome)
					w.wantRows()
					w.wantWell(oslo, rome)
				})
			})
		}
	}
}

func TestMoveStrandsNoEdgeAndNoReader(t *testing.T) {
	run(t, 1, func(w *world) {
		oslo := w.open(w.north, "oslo", `exports: [{ subjects: "pos.>", to: SALES }]`, registry.Rights{Streams: []string{"*"}})
		w.sell(1, oslo)
		w.wantRows()
		w.wantWell(oslo)
		oslo.Stop()
		w.wantRefusal(tracker.Stream, "each cluster keeps its own")
		w.wantRefusal("SALES", "`hub edges set oslo --streams SALES`")
		w.Must("name the stream", w.north.Set("oslo", registry.Edit{Entries: registry.Rights{Streams: []string{"SALES"}}}))

		const deliver = `deliver: [{ stream: SALES, subjects: "pos.>" }]`
		north, south := w.settings(w.north), w.settings(w.south)
		withoutSinks, _, _ := strings.Cut(south, "sinks:")
		w.addStream(w.north, nats.StreamConfig{Name: "ALL", Sources: []*nats.StreamSource{{Name: "SALES"}}})
		sinkOfAll := fmt.Sprintf("sinks: [{ stream: ALL, directory: %q }, ", t.TempDir())
		for _, c := range []struct{ north, south, refusal string }{
			{north, withoutSinks, "lacks sink SALES"},
			{north, strings.Replace(south, fmt.Sprintf("%q", w.archive), fmt.Sprintf("%q", t.TempDir()), 1), "does not read the position of sink SALES"},
			{strings.Replace(north, "sinks: [", sinkOfAll, 1), south, "needs the streams ALL, SALES in one cluster"},
			{north + deliver, south, "does not deliver it"},
		} {
			w.reload(w.north, c.north)
			w.reload(w.south, c.south)
			w.wantRefusal("SALES", c.refusal)
		}
		w.reload(w.south, south+deliver)
		sub, err := w.Connect(w.north.Machine).SubscribeSync("pos.>")
		w.Must("subscribe", err)
		w.move("SALES", w.south)
		oslo.Start()
		w.sell(1, oslo)
		w.wantRows()
		w.wantWell(oslo)
		if n, _, _ := sub.Pending(); n != 1 {
			t.Errorf("%d sales are delivered, want the new one", n)
		}
	})
}

func TestMoveKeepsToMaxFile(t *testing.T) {
	run(t, 1, func(w *world) {
		w.south.Stop()
		w.south.Configure(w.settings(w.south), "max_file: 1MB")
		w.south.Start()
		w.addStream(w.north, nats.StreamConfig{Name: "LARGE"})
		for range 3 {
			w.Must("publish", errorOf(w.north.js().Publish("LARGE", make([]byte, 500_000))))
		}
		w.wantWell()
		refusal := w.requestMove("LARGE", w.south) // the move may fail before the edit returns, or afterwards
		w.shows("the cause", "make room there", func() any {
			st, _ := w.north.Status()
			return fmt.Sprint(refusal, st.Conditions.Failing())
		})
		if ack, err := w.north.js().Publish("LARGE", nil); err != nil || ack.Sequence != 4 {
			t.Errorf("after the failed move: %+v, %v", ack, err)
		}
	})
}
