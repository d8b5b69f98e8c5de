package regions

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/overview"
	"petiole/hub/fleet/commands/upkeep"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/effort"
	"petiole/internal/testkit/mqtttest"
	"petiole/node/ops/admin"
	"petiole/test/scenario"
)

func TestShopsOfBothRegionsOutlastEachNode(t *testing.T) {
	run(t, 3, func(w *world) {
		oslo, rome := w.open(w.north, "oslo", "", shopRights()), w.open(w.south, "rome", "", shopRights())
		w.wantPrice("2.00", oslo, rome)
		victims := []*scenario.Machine{w.leader(w.north, "SALES")}
		if effort.Full() {
			victims = slices.Concat(w.north.nodes, w.south.nodes)
		}
		for _, m := range victims {
			w.sell(5, oslo, rome)
			m.PowerCut()
			w.sell(5, oslo, rome)
			w.wantRows()
			m.Start()
			w.setPrice(m.Name)
			w.wantPrice(m.Name, oslo, rome)
		}
		w.wantWell(oslo, rome)
		if s := w.south.Node().FeatureStatus().Sinks[0]; s.Home != "north" || s.Error != "" {
			t.Errorf("the sink in south: %+v", s)
		}
		if others := w.list(w.north).Others; len(others) != 1 || others[0].Report == nil || others[0].Edges[0].Name != "rome" {
			t.Errorf("north lists %+v", others)
		}
		for pattern, want := range map[string]string{"*": "south", "rome": "south", "oslo": "", "bern": ""} {
			var got []string
			if w.Must("ask", w.north.Do(overview.OtherClustersCommand, pattern, &got)); strings.Join(got, " ") != want {
				t.Errorf("%s concerns %v", pattern, got)
			}
		}
	})
}

func TestCutAndRestartCreateNoSecondStream(t *testing.T) {
	run(t, 1, func(w *world) {
		rome := w.open(w.south, "rome", "", shopRights())
		w.sell(3, rome)
		w.wantRows()
		w.wantPrice("2.00", rome)
		w.cutGateway()
		w.sell(2, rome)
		w.setPrice("2.10")
		const cause = `lives in cluster "north", which is not connected`
		w.wantRow(w.south, cause, exportError)
		w.wantRow(w.south, cause, importState)
		w.shows("the silent cluster", "Cluster:north Silent:it is not connected", func() any { return w.list(w.south).Others })
		w.south.PowerCut()
		w.south.Start()
		time.Sleep(time.Minute)
		w.wantRow(w.south, "stored 3, waiting 2, lost 0.", ledger)
		w.wantPrice("2.00", rome)
		if _, err := w.south.js().AddStream(&nats.StreamConfig{Name: prices}); err != nats.ErrStreamNameAlreadyInUse {
			t.Errorf("a second bucket: %v", err)
		}
		w.Net.Heal()
		w.wantRows()
		w.wantPrice("2.10", rome)
		w.wantWell(rome)
	})
}

func TestOnlyANamedRightCrosses(t *testing.T) {
	run(t, 1, func(w *world) {
		rome := w.open(w.south, "rome", `exports: [{ subjects: "pos.>", to: SALES }]`, registry.Rights{Streams: []string{"*"}})
		const refusal = "without a wildcard reaches another cluster: permit it at the hub with `hub edges set rome --streams SALES`"
		name := registry.Edit{Entries: registry.Rights{Streams: []string{"SALES"}}}
		w.sell(1, rome)
		w.wantRow(w.south, refusal, exportError)
		w.Must("name the stream", w.south.Set("rome", name))
		w.wantRows()

		name.Remove = true
		w.Must("leave the wildcard", w.south.Set("rome", name))
		w.sell(1, rome)
		w.wantRow(w.south, refusal, exportError)
		w.wantRow(w.south, "stored 1, waiting 1, lost 0.", ledger)
	})
}

func TestEdgesOwnClusterRevokesIt(t *testing.T) {
	run(t, 1, func(w *world) {
		bern := w.open(w.north, "bern", "", shopRights())
		w.sell(1, bern)
		w.wantRows()
		w.Must("revoke", w.north.Do(upkeep.RevokeCommand, "bern", &upkeep.Revocation{}))
		w.sell(1, bern)
		w.join(w.south, bern.Machine, shopRights())
		w.wantRows()
		w.Must("revoke", w.south.Do(upkeep.RevokeCommand, "bern", &upkeep.Revocation{}))
		w.sell(1, bern)
		if time.Sleep(10 * time.Second); len(w.rows()) != 2 {
			t.Errorf("the rows are %v", w.rows())
		}
	})
}

func TestListCountsForAnOfflineShop(t *testing.T) {
	run(t, 1, func(w *world) {
		rome := w.open(w.south, "rome", "", shopRights())
		w.sell(3, rome)
		w.wantRow(w.south, "stored 3, waiting 0, lost 0.", ledger)
		w.wantRow(w.south, "current", importState)
		rome.Stop()
		time.Sleep(30 * time.Second)
		w.wantRow(w.south, "stored 3, waiting 0, lost 0.", ledger)
		w.wantRow(w.south, "current", importState)
		w.shows("the streams", "Name:SALES Msgs:3", func() any { return w.list(w.south).Hub.Streams })
		w.setPrice("2.10")
		w.wantRow(w.south, "behind, lacks 1", importState)
		w.Must("delete", w.north.js().DeleteStream("SALES"))
		w.wantRow(w.south, "stored 0, waiting 0, lost 3.", ledger)
	})
}

func TestEdgesOwnClusterAcceptsARecreatedBucket(t *testing.T) {
	run(t, 1, func(w *world) {
		rome := w.open(w.south, "rome", "", shopRights())
		w.wantPrice("2.00", rome)
		w.Must("delete", w.north.js().DeleteStream(prices))
		w.addPrices()
		w.setPrice("1.00")
		w.wantRow(w.south, "held", importState)
		w.wantPrice("2.00", rome)
		w.Must("accept", w.south.Do(upkeep.AcceptCommand, upkeep.AcceptRequest{Pattern: "*", Streams: []string{prices}}, &upkeep.AcceptResult{}))
		w.wantPrice("1.00", rome)
	})
}

func TestImportOfAStalledMirrorIsStale(t *testing.T) {
	run(t, 1, func(w *world) {
		w.addStream(w.south, nats.StreamConfig{Name: "COPY", Mirror: &nats.StreamSource{Name: prices}})
		w.open(w.south, "rome", "", registry.Rights{Imports: []plan.Import{{Stream: "COPY"}}})
		w.wantRow(w.south, "current", importState)
		w.cutGateway()
		w.wantRow(w.south, "stale, lacks 0: the hub's stream does not copy KV_PRICES", importState)
		w.Net.Heal()
		w.wantRow(w.south, "current", importState)
	})
}

// Neither cluster serves MQTT.
func TestWritesToAFarImportAreStoredOnce(t *testing.T) {
	run(t, 1, func(w *world) {
		w.addStream(w.north, nats.StreamConfig{Name: "JOBS", Subjects: []string{"jobs.>"}})
		rome := w.open(w.south, "rome", "mqtt { host: 0.0.0.0, port: 1883 }", registry.Rights{
			Imports: []plan.Import{{Stream: "JOBS"}}, Extra: plan.Rights{Publish: plan.Permission{Allow: []string{"jobs.>"}}},
		})
		w.wantRow(w.south, "current", importState)
		conn, err := rome.Dial(1883)
		w.Must("dial", err)
		if reason := mqtttest.Dial(w.T, conn, packet.V5, mqtttest.Connect{}).Publish(mqtttest.Message{Topic: "jobs/a", QoS: 1}); reason != packet.Success {
			t.Errorf("the MQTT client gets %v", reason)
		}
		if ack, err := rome.js().Publish("jobs.b", nil); err != nil || ack.Sequence != 2 {
			t.Errorf("the NATS client gets %+v, %v", ack, err)
		}
		w.shows("why", `by the import "JOBS"`, func() any {
			var paths []admin.Path
			w.Must("why", w.south.Do(admin.WhyCommand, admin.WhyRequest{Subject: "jobs.c"}, &paths))
			return paths
		})
	})
}

func TestDeliverCrossesInBothDirections(t *testing.T) {
	run(t, 1, func(w *world) {
		for _, r := range []*region{w.north, w.south} {
			w.reload(r, w.settings(r)+`deliver: [{ stream: SALES, subjects: "pos.>" }]`)
		}
		w.addStream(w.north, nats.StreamConfig{Name: "CMD", Subjects: []string{"rome.cmd.>"}})
		w.addStream(w.north, nats.StreamConfig{Name: "RAM", Storage: nats.MemoryStorage})
		rights := shopRights()
		rights.Imports = []plan.Import{{Stream: "RAM", Deliver: true}}
		w.shows("the refusal", "the memory stream RAM", func() any { return errorOf(w.south.Invite("rome", rights)) })
		rights.Imports = []plan.Import{{Stream: "CMD", Filter: "rome.cmd.>", Deliver: true, Prefix: "rome"}}
		rome := w.open(w.south, "rome", "", rights)
		var subs []*nats.Subscription
		for at, subject := range map[*client]string{w.north.client: "pos.>", w.south.client: "pos.>", rome: "cmd.>"} {
			sub, err := w.Connect(at.Machine).SubscribeSync(subject)
			w.Must("subscribe", err)
			subs = append(subs, sub)
		}
		w.wantWell(rome)
		w.sell(1, rome)
		w.Must("command", errorOf(w.south.js().Publish("rome.cmd.open", nil)))
		w.wantWell(rome)
		for _, sub := range subs {
			if n, _, _ := sub.Pending(); n != 1 {
				t.Errorf("a subscriber of %s has %d messages", sub.Subject, n)
			}
		}
	})
}

// The session must get each message, so the stream keeps them for all subscribers.
func TestDeliverAwaitsTheSessionOfAnUnreachableRegion(t *testing.T) {
	run(t, 1, func(w *world) {
		for _, r := range []*region{w.north, w.south} {
			r.Stop()
			r.Configure(w.settings(r)+"mqtt { host: 0.0.0.0, port: 1883 }\n"+`deliver: [{ stream: SALES, subjects: "pos.>" }]`, "")
			r.Start()
		}
		york := w.open(w.north, "york", "", shopRights())
		w.wantWell(york)
		subscribe := func(r *region, persistent bool) *mqtttest.Client {
			conn, err := r.Dial(1883)
			w.Must("dial", err)
			c := mqtttest.Dial(w.T, conn, packet.V311, mqtttest.Connect{ClientID: "office", Resume: persistent})
			c.Subscribe("pos/#", 1)
			return c
		}
		sellWhileCut := func() {
			w.wantWell(york)
			w.cutGateway()
			time.Sleep(time.Minute)
			for _, sale := range []string{"1", "2", "3"} {
				w.Must("sell", errorOf(york.js().PublishMsg(&nats.Msg{Subject: "pos.till", Data: []byte(sale), Header: nats.Header{"Nmqtt-Pub": {"1"}}})))
			}
		}
		wantSales := func(c *mqtttest.Client) {
			if got := c.Receive().Payload + c.Receive().Payload + c.Receive().Payload; got != "123" {
				w.T.Errorf("a subscriber has got the sales %s", got)
			}
		}
		near, far := subscribe(w.north, true), subscribe(w.south, true)
		sellWhileCut()
		w.shows("the alarm", "of cluster south", func() any { return w.north.Node().Deliverers.Conditions() })
		w.Net.Heal()
		w.wantWell(york)
		wantSales(near)
		wantSales(far)

		subscribe(w.south, false)
		sellWhileCut()
		wantSales(near)
	})
}
