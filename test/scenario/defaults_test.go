package scenario_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/command"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/scenario"
)

// These tests use entries without any option.

// ring sends numbered sales, whose payloads begin with a tag, and returns how many the edge has stored.
func (p *guardedPlant) ring(tag string, from, to int) (stored int) {
	p.T.Helper()
	for n := from; n <= to; n++ {
		ack, err := p.sensor.Publish("plant.sale", fmt.Append(nil, tag, n), nats.MsgId(fmt.Sprint(n)))
		p.Must("sell", err)
		if !ack.Duplicate {
			stored++
		}
	}
	return stored
}

func TestMinimalExport(t *testing.T) {
	runGuardedPlant(t, "", plantExport("SALES", ""), func(p *guardedPlant) {
		p.ring("tea", 1, 2)
		p.awaitDelivery()
		backup, err := p.hub.Backup()
		p.Must("back up", err)
		p.ring("tea", 3, 5)
		p.awaitDelivery()

		p.reboot(time.Hour)
		if n := p.ring("tea", 1, 6); n != 1 {
			p.T.Errorf("%d sales of a journal are stored, of which one is new", n)
		}
		p.restoreHub(backup)
		p.awaitStored("SALES", 6)
		if m := p.messages("SALES")[0]; m.Header.Get(command.HeaderEdge) != "plant" {
			p.T.Errorf("the headers are %v", m.Header)
		}

		time.Sleep(3 * time.Minute)
		if n := p.ring("pie", 1, 6); n != 6 {
			p.T.Errorf("%d of 6 sales are stored after the till has counted from 1 again", n)
		}
		p.edge.PowerCut() // the log's replay must decide the same
		p.edge.Start()
		p.awaitStored("SALES", 12)
	})
}

func TestReusedIDsAreNoGap(t *testing.T) {
	runGuardedPlant(t, "", plantExport("SALES", ""), func(p *guardedPlant) {
		p.ring("tea", 1, 3)
		time.Sleep(3 * time.Minute)
		p.ring("pie", 1, 3)
		p.awaitTrouble(p.hub, "The edge has stored them")
		p.await("the ledger", func(e fleet.Edge, _ fleet.Ledger) bool {
			l := e.Exports[0].Counts()
			return l.Stored == 6 && l.Lost.Total().Msgs+l.Reused.Msgs == 0
		})
	})
}

func TestKeptSalesLeaveTheReserve(t *testing.T) {
	const limit = 2 << 20
	runGuardedPlant(t, "", plantExport("SALES", ""), func(p *guardedPlant) {
		p.edge.Configure("", fmt.Sprint("max_file: ", limit))
		p.Must("reload", p.edge.Reload())
		p.measure(300, strings.Repeat("x", 20<<10), time.Second)
		p.awaitDelivery()
		p.Await("the trimming", func() error { // the stream learns of the last deliveries some seconds later
			info, err := p.sensor.StreamInfo("EXPORT_SALES")
			p.Must("look at the stream", err)
			if kept := info.State.Bytes; kept > limit*4/5 || kept < limit*3/5 || info.State.LastSeq != 300 {
				return fmt.Errorf("the edge keeps %+v", info.State)
			}
			return nil
		})
	})
}

// The excess of a ring gives way to sales, and only then counts as lost.
func TestOwnStreamExceedsItsLimitsWhileThereIsRoom(t *testing.T) {
	runGuardedPlant(t, "", exportsOf("plant.>=SALES", "RING=RING"), func(p *guardedPlant) {
		p.edge.Configure("", "max_file: 2MB")
		p.Must("reload", p.edge.Reload())
		_, err := p.sensor.AddStream(&nats.StreamConfig{Name: "RING", MaxMsgs: 5, MaxAge: time.Minute})
		p.Must("add the ring", err)
		large := strings.Repeat("x", 20<<10)
		outage := func(sales int) {
			p.Cut(p.edge, p.hub)
			for range 60 {
				_, err := p.sensor.Publish("RING", []byte(large))
				p.Must("fill the ring", err)
			}
			p.measure(sales, large, 0)
			time.Sleep(10 * time.Minute)
			p.Net.Heal()
		}
		outage(0)
		p.awaitStored("RING", 60)
		p.awaitDelivery()
		if info, err := p.sensor.StreamInfo("RING"); err != nil || info.State.Msgs > 0 {
			p.T.Errorf("the delivered ring is %+v, %v", info, err)
		}

		outage(80)
		p.awaitStored("SALES", 80)
		p.awaitTrouble(p.hub, "have been dropped")
	})
}

func TestPlannedStreamsGrow(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		hubs := s.Hubs("", "a", "b", "c")
		office, err := s.Connect(hubs[0]).JetStream()
		s.Must("open JetStream", err)
		create := func() {
			for _, name := range []string{"SALES", "NEWS", "OTHER"} {
				s.Await("create "+name, func() error {
					_, err := office.AddStream(&nats.StreamConfig{Name: name, Replicas: 1})
					return err
				})
			}
		}
		want := func(replicas string) {
			s.T.Helper()
			time.Sleep(time.Minute)
			var got []int
			for _, name := range []string{"SALES", "NEWS", "OTHER"} {
				info, err := office.StreamInfo(name)
				s.Must("look at "+name, err)
				got = append(got, 1+len(info.Cluster.Replicas))
			}
			if fmt.Sprint(got) != replicas {
				s.T.Fatalf("the replicas are %v, want %s", got, replicas)
			}
		}
		create()
		want("[1 1 1]")
		rights := exportsOf("pos.>=SALES")
		rights.Imports = []plan.Import{{Stream: "NEWS"}}
		_, err = hubs[0].Invite("leeds", rights)
		s.Must("invite", err)
		want("[3 3 1]")

		create() // as a program does at each start
		want("[3 3 1]")
		_, err = office.UpdateStream(&nats.StreamConfig{Name: "SALES"})
		s.Must("update without a number", err)
		want("[3 3 1]")

		for _, name := range []string{"SALES", "NEWS"} {
			_, err = office.UpdateStream(&nats.StreamConfig{Name: name, Replicas: 1})
			s.Must("update with a library's default", err)
		}
		want("[3 3 1]")

		_, err = office.UpdateStream(&nats.StreamConfig{Name: "SALES", Replicas: 1, Metadata: map[string]string{"petiole.grow": "false"}})
		s.Must("lower the number", err)
		want("[1 3 1]")
		isNoted := func(m *scenario.Machine) bool {
			st, err := m.Status()
			s.Must("the status of "+m.Name, err)
			return st.Conditions.Has(health.ReplicaSingle)
		}
		if !slices.ContainsFunc(hubs, isNoted) {
			s.T.Error("no node notes the single replica")
		}
	})
}

// A bucket in memory is new after each restart of the hub.
func TestBucketInMemoryIsNotProtected(t *testing.T) {
	runPriceList(t, []string{"hub"}, func(p *priceList) {
		fill := func(price string) {
			_, err := p.office.CreateKeyValue(&nats.KeyValueConfig{Bucket: "PRICES", Storage: nats.MemoryStorage})
			p.Must("create the bucket", err)
			p.setPrice(price)
		}
		p.Must("delete the bucket on disk", p.office.DeleteStream(priceStream))
		fill("2.00")
		leeds := p.open("leeds", "", plan.Import{Stream: priceStream})
		p.wantPrice("2.00", leeds)
		leeds.Stop()
		cutPower(p.hubs...)
		p.office = p.client(p.hubs[0])
		fill("2.50")
		leeds.Start()
		p.wantPrice("2.50", leeds)
	})
}

func TestConfinedPortNamesItsFormerClients(t *testing.T) {
	runGuardedPlant(t, withMQTT, plantExport("SALES", ""), func(p *guardedPlant) {
		conn, err := p.edge.Dial(1883)
		p.Must("dial", err)
		mqtttest.Dial(p.T, conn, packet.V311, mqtttest.Connect{ClientID: "press"}).Disconnect()
		restart := func(settings string) {
			p.edge.Stop()
			p.edge.Configure(settings, "")
			p.edge.Start()
		}
		p.Connect(p.edge) // the same computer uses the other port too
		restart("mqtt { port: 1883 }")
		p.Connect(p.edge)
		p.awaitTrouble(p.edge, "add `host: 0.0.0.0` in `mqtt`")
		wantAlarms(p.Site, string(health.PortConfined), p.edge, p.hub)
		for _, host := range []string{"127.0.0.1", "0.0.0.0"} {
			restart("mqtt { port: 1883, host: " + host + " }")
			wantAlarms(p.Site, "", p.edge, p.hub)
		}
	})
}

func TestSecondBlockIsAMistake(t *testing.T) {
	const twice = "mqtt { port: 1883, host: 0.0.0.0, max_queued: 9 }\nmqtt { port: 1883, host: 0.0.0.0 }"
	const once = "mqtt { port: 1883, host: 0.0.0.0, max_queued: 9 }"
	scenario.Run(t, 1, func(s *scenario.Site) {
		edge := s.Edge(twice, "shop") // like a store of 0.9, it has never run without the repeat
		wantAlarms(s, string(health.ConfigMistake), edge)
		edge.Configure(once, "")
		s.Must("reload", edge.Reload())
		edge.Configure(twice, "")
		if err := edge.Reload(); !strings.Contains(fmt.Sprint(err), "write it once") {
			s.T.Errorf("a reload: %v", err)
		}
		edge.Stop()
		if err := edge.TryStart(); !strings.Contains(fmt.Sprint(err), "write it once") {
			s.T.Errorf("a start: %v", err)
		}
	})
}

// The batches of a backlog arrive faster than the hub applies them.
func TestBacklogStopsAtTheHubsLimit(t *testing.T) {
	const limit, batch = 1 << 20, 128 << 10
	runGuardedPlant(t, "", plantExport("SALES", ""), func(p *guardedPlant) {
		p.hub.Configure("", fmt.Sprint("max_file: ", limit))
		p.Must("reload", p.hub.Reload())
		p.Cut(p.edge, p.hub)
		p.measure(600, strings.Repeat("x", 10<<10), 0)
		p.Net.Heal()
		time.Sleep(5 * time.Minute)
		info, err := p.office.StreamInfo("SALES")
		p.Must("look at the stream", err)
		if stored := info.State.Bytes; stored > limit+batch || stored < limit-batch {
			p.T.Errorf("the hub stores %d bytes", stored)
		}
		p.hub.Configure("", "max_file: 1GB")
		p.Must("reload", p.hub.Reload())
		p.awaitStored("SALES", 600)
	})
}
