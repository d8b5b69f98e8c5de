package orders

import (
	"bytes"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/simnet"
	"petiole/storage"
	"petiole/sync/transport"
	"petiole/test/scenario"
)

// A backlog makes a gateway's link and its site's change to TCP and back, while orders come down from a cluster.
func TestOrdersPassChangesOfTransport(t *testing.T) {
	l := withPlant
	l.nodes = 3
	run(t, 1, l, func(w *world) {
		gateway, plant := w.gateways[0].Machine, w.plant[0]
		export := func(x plan.Export) registry.Edit {
			return registry.Edit{Entries: registry.Rights{Exports: []plan.Export{x}}}
		}
		w.Must("export the gateway's pictures", plant.Set("gw1", export(plan.Export{Subjects: []string{"picture"}, To: "PICTURES"})))
		w.Must("export the site's", w.office[0].Set("hull", export(plan.Export{Stream: "PICTURES", To: "PICTURES"})))
		time.Sleep(moment)
		lossy := func(below, above *scenario.Machine) {
			w.Net.Slow(below.Name, above.Name, 60*time.Millisecond)
			w.Net.Slow(above.Name, below.Name, 60*time.Millisecond)
			w.Net.SetLine(below.Name, above.Name, simnet.Line{Rate: 250_000, Queue: 500 * time.Millisecond, Loss: 0.05})
			w.Net.SetLine(above.Name, below.Name, simnet.Line{Rate: 250_000, Queue: 500 * time.Millisecond, Loss: 0.05})
		}
		lossy(gateway, plant)
		for _, node := range w.office {
			lossy(plant, node)
		}
		press, links := w.start("press"), map[*scenario.Machine]uint64{}
		for _, m := range []*scenario.Machine{gateway, plant} {
			links[m] = m.Node().Status().Hub.Connects
		}

		camera := w.Connect(gateway, nats.UserInfo("screen", "secret"), nats.NoReconnect())
		pictures := make([][]byte, 200)
		random := rand.NewChaCha8([32]byte{})
		for i := range pictures {
			pictures[i] = make([]byte, 40_000)
			_, _ = random.Read(pictures[i]) // never fails
			_, err := camera.Request("picture", pictures[i], publishTimeout)
			w.Must("store a picture", err)
		}
		var jobs []*job
		for range 60 {
			jobs = append(jobs, w.send("press"))
			time.Sleep(3 * time.Second)
			for _, m := range []*scenario.Machine{gateway, plant, w.office[0]} {
				if failing := w.failing(m); len(failing) > 0 {
					t.Fatalf("the check of %s fails: %s", m.Name, messages(failing))
				}
			}
		}
		press.gets(moment, jobs...)
		w.checkLaw()

		for m, before := range links {
			if st := m.Node().Status().Hub; st.Connects != before+2 || st.Transport != transport.QUIC {
				t.Errorf("%s has had %d more connections, and uses %s", m.Name, st.Connects-before, st.Transport)
			}
		}
		_, stream := w.leader(w.office, "PICTURES")
		var same, all int
		w.Must("read the pictures", stream.Range(1, func(m storage.Message) bool {
			if all < len(pictures) && bytes.Equal(m.Data, pictures[all]) {
				same++
			}
			all++
			return true
		}))
		if same != len(pictures) || all != same {
			t.Errorf("head office has %d pictures, of which %d are in their place; want %d", all, same, len(pictures))
		}
	})
}
