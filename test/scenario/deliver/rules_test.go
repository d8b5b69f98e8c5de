package deliver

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
	"petiole/internal/jetstream/api"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/node/ops/admin"
	"petiole/test/scenario"
)

// Live entries in the opposite directions would take each message back.
func TestReachesOnlySubscribers(t *testing.T) {
	eachHub(t, func(w *world) {
		p := recipe()
		p.Live = []plan.Live{{Down: "data.>", Prefix: "plant"}, {Up: "cmd.>", Prefix: "back"}}
		w.putStream(nats.StreamConfig{Name: "OTHER", Subjects: []string{"plant.data.>"}})
		w.join(p)
		subs := []*nats.Subscription{w.listen(w.edge, "data.>"), w.listen(w.edge, "cmd.>")}
		for _, m := range w.hubs {
			subs = append(subs, w.listen(m, "plant.data.>"))
		}
		back := w.listen(w.hub, "back.>")
		for _, f := range []*flow{w.up, w.down} {
			f.send(1)
			f.send(1, "Nmqtt-Pub", "0")
			f.send(1, "Nmqtt-Retain", "1")
		}
		for _, sub := range subs {
			w.equal(sub.Subject, heard(sub), []int{1, 2, 3})
		}
		w.Must("link again", w.edge.Node().RestartLink())
		time.Sleep(10 * time.Second)
		w.equal("the edge", heard(subs[0]), nil)
		w.equal("the hub", heard(back), nil)
		if info, err := w.down.from.StreamInfo("OTHER"); err != nil || info.State.Msgs > 0 {
			w.T.Errorf("another stream: %+v, %v", info, err)
		}
		w.well()
	})
}

func TestPropertiesAndRetain(t *testing.T) {
	run(t, 1, 1, func(w *world) {
		w.join(recipe())
		plain := w.listen(w.hub, "plant.data.>")
		w.Cut(w.edge, w.hub)
		w.up.send(1, "Nmqtt-Retain", "1", "Nmqtt-Expiry", "600", "Nmqtt-Response", "doors/open", "Nats-Trace-Only", "false", "Unit", "bar")
		time.Sleep(100 * time.Second)
		w.Net.Heal()
		m, err := plain.NextMsg(scenario.Patience)
		w.Must("receive", err)
		if m.Reply != "" || m.Header.Get("Nats-Trace-Only") != "" || m.Header.Get("Unit") != "bar" || m.Header.Get("Petiole-Edge") != "plant" {
			w.T.Errorf("a NATS client gets %+v", m)
		}
		c := w.dial(w.hub, mqtttest.Connect{})
		c.Subscribe(w.up.filter, 1)
		kept := c.Receive()
		left, _ := kept.Properties.Int(packet.MessageExpiry)
		if _, aims := kept.Properties.Bytes(packet.ResponseTopic); !kept.Retain || aims || left > 500 || left < 400 {
			w.T.Errorf("the retained message has %d s left: %+v", left, kept)
		}
	})
}

func TestExpiryByAWrongClockIsALoss(t *testing.T) {
	run(t, 1, 1, func(w *world) {
		w.edge.Stop()
		w.edge.Clock = -time.Hour
		w.edge.Start()
		w.join(recipe())
		w.up.send(3, "Nmqtt-Expiry", "60")
		w.shows(w.hub, health.DeliveryLost, "clock")
	})
}

func TestHubBeginsAtTheEndAndLeavesItsConsumer(t *testing.T) {
	eachHub(t, func(w *world) {
		w.join(recipe())
		s := w.up.subscribe("office")
		w.reload(withMQTT, w.hubs...)
		waiting := w.up.send(3)
		w.shows(w.leader("DATA"), health.DeliveryLeft, "nats consumer rm DATA petiole-deliver")
		if m, err := w.Connect(w.hub).Request("$JS.API.CONSUMER.MSG.NEXT.DATA."+api.DeliverConsumer, nil, time.Second); err != nil || len(m.Data) > 0 {
			w.T.Errorf("a client's pull gets %+v, %v", m, err)
		}
		w.reload(withDeliver, w.hubs...)
		s.expect(waiting)

		w.reload(withMQTT, w.hubs...)
		w.up.send(3)
		time.Sleep(time.Second)
		w.Must("delete the consumer", w.down.from.DeleteConsumer("DATA", api.DeliverConsumer))
		w.well()
		w.reload(withDeliver, w.hubs...)
		s.expect(w.up.send(3))

		w.Must("delete the running consumer", w.down.from.DeleteConsumer("DATA", api.DeliverConsumer))
		time.Sleep(10 * time.Second)
		s.expect(w.up.send(3))
		w.well()
	})
}

func TestEdgeRunsNoOldCommand(t *testing.T) {
	for _, later := range []bool{false, true} {
		t.Run(fmt.Sprint("set later ", later), func(t *testing.T) {
			run(t, 1, 1, func(w *world) {
				s, p := w.down.subscribe("valve"), recipe()
				w.down.send(5)
				plain := []plan.Import{{Stream: "CMD", Filter: "plant.cmd.>"}}
				if later {
					p.Imports = plain
				}
				w.join(p)
				w.Must("set", w.hub.Set("plant", registry.Edit{Entries: registry.Rights{Plan: plan.Plan{Imports: plain}}, Deliver: new(true), Prefix: new("plant")}))
				time.Sleep(time.Second)
				s.expect(w.down.send(2))
				w.well()
			})
		})
	}
}

func TestLaterStreamsAreReadFromTheirStart(t *testing.T) {
	eachHub(t, func(w *world) {
		office, valve := w.up.subscribe("office"), w.down.subscribe("valve")
		w.Must("delete", w.down.from.DeleteStream("CMD"))
		w.Must("delete", w.down.from.DeleteStream("DATA"))
		w.join(recipe())
		office.expect(w.up.send(3))
		w.edge.Kill()
		w.putStream(nats.StreamConfig{Name: "CMD", Subjects: []string{"plant.cmd.>"}})
		commands := w.down.send(3)
		w.edge.Start()
		valve.expect(commands)
	})
}

func TestLimitsCauseReportedLosses(t *testing.T) {
	eachHub(t, func(w *world) {
		w.putStream(nats.StreamConfig{Name: "DATA", MaxMsgs: 4})
		w.putStream(nats.StreamConfig{Name: "CMD", Subjects: []string{"plant.cmd.>"}, MaxAge: 2 * time.Minute})
		w.join(recipe())
		s := w.up.subscribe("office")
		w.reload(withMQTT, w.hubs...)
		sent := w.up.send(10)
		time.Sleep(20 * time.Second)
		m := w.leader("DATA")
		m.PowerCut()
		m.Start()
		w.reload(withDeliver, w.hubs...)
		s.expect(sent[6:])
		if c := w.shows(w.leader("DATA"), health.DeliveryLost, "limits"); c.Count != 6 {
			w.T.Errorf("the hub reports %+v", c)
		}

		w.edge.Stop()
		w.down.send(3)
		time.Sleep(3 * time.Minute)
		w.edge.Start()
		time.Sleep(20 * time.Second)
		if c := w.shows(w.hub, health.ImportLost, "limits"); c.Count != 3 {
			w.T.Errorf("the hub reports %+v", c)
		}
	})
}

func TestHubRefusesUnsuitableStreams(t *testing.T) {
	run(t, 1, 1, func(w *world) {
		for text, cfg := range map[string]nats.StreamConfig{
			"memory":      {Storage: nats.MemoryStorage},
			"work queue":  {Retention: nats.WorkQueuePolicy},
			"captures":    {Subjects: []string{"plant.data.>"}},
			"republishes": {RePublish: &nats.RePublish{Source: "plant.>", Destination: "plant.>"}},
		} {
			cfg.Name = "DATA"
			w.Must("delete", w.down.from.DeleteStream("DATA"))
			w.putStream(cfg)
			w.shows(w.hub, health.DeliveryFailing, text)
		}
	})
}

func TestSecondCopiesAreRefused(t *testing.T) {
	run(t, 1, 1, func(w *world) {
		both, unprefixed := recipe(), recipe()
		both.Live = []plan.Live{{Down: "cmd.a", Prefix: "plant"}}
		unprefixed.Imports[0].Prefix = ""
		for _, p := range []plan.Plan{both, unprefixed} {
			if _, err := w.hub.Invite("plant", registry.Rights{Plan: p}); err == nil || !strings.Contains(err.Error(), "two copies") {
				w.T.Errorf("%v: %v", p.Lines(), err)
			}
		}
		p := recipe()
		p.Exports[0].Subjects = []string{"data.a"}
		p.Live = []plan.Live{{Up: "data.a", Prefix: "plant"}, {Up: "data.b", Prefix: "plant"}}
		if _, err := w.hub.Invite("plant", registry.Rights{Plan: p}); err == nil || !strings.Contains(err.Error(), "two copies") {
			w.T.Errorf("a live entry on delivered subjects: %v", err)
		}
		w.reload(withMQTT, w.hub) // the hub may begin to deliver later
		w.join(p)
		w.reload(withDeliver, w.hub)
		time.Sleep(10 * time.Second)
		sub := w.listen(w.hub, "plant.data.>")
		w.Must("publish", w.Connect(w.edge).Publish("data.b", []byte("0")))
		time.Sleep(time.Second)
		w.up.send(1)
		w.equal("the hub", heard(sub), []int{0, 1})
		w.shows(w.hub, health.LiveOff, "two copies")
	})
}

func TestEntriesOfTheEdgesOwnFile(t *testing.T) {
	run(t, 1, 1, func(w *world) {
		token, err := w.hub.Invite("plant", registry.Rights{
			Streams: []string{"DATA"},
			Imports: []plan.Import{{Stream: "CMD"}}, Live: []plan.Live{{Up: "data.>", Prefix: "plant"}},
		})
		w.Must("invite", err)
		w.Must("join", w.edge.Join(token))
		const own = withMQTT + `exports: [{ subjects: "data.>", to: DATA, prefix: plant }], imports: [{ stream: CMD, filter: "plant.cmd.>", deliver: true%s }]`
		w.reload(fmt.Sprintf(own, ""), w.edge)
		w.shows(w.hub, health.LiveOff, "two copies")
		w.shows(w.edge, health.DeliveryFailing, "give it a prefix")
		s, sent := w.down.subscribe("valve"), w.down.send(2)
		w.reload(fmt.Sprintf(own, ", prefix: plant"), w.edge)
		s.expect(sent)
	})
}

func TestDenyCoversDeliveredSubjects(t *testing.T) {
	for code, settings := range map[health.Code]string{
		health.DeliveryFailing: `link { deny: "cmd.a" }`,
		health.DeliveryLost:    `link { deny: "doors.a" }, mappings { "cmd.a": "doors.a" }`,
	} {
		t.Run(string(code), func(t *testing.T) {
			run(t, 1, 1, func(w *world) {
				w.reload(withMQTT+settings, w.edge)
				w.join(recipe())
				sub := w.listen(w.edge, "*.a")
				w.down.send(1)
				w.shows(w.edge, code, "deny")
				w.shows(w.hub, code, "")
				w.equal("the edge", heard(sub), nil)
			})
		})
	}
}

func TestNodeWithoutDeliverIsReported(t *testing.T) {
	run(t, 1, 3, func(w *world) {
		w.join(recipe())
		leader := w.leader("DATA")
		w.reload(withMQTT, w.hubs...)
		w.reload(withDeliver, leader)
		w.up.send(1)
		time.Sleep(5 * time.Minute)
		w.shows(leader, health.DeliveryFailing, "give all nodes the same")
		w.reload(withDeliver, w.hubs...)
		w.well()
	})
}

func TestMistypedSubjectsLoseNothing(t *testing.T) {
	eachHub(t, func(w *world) {
		w.join(recipe())
		sub := w.listen(w.hub, "plant.data.>")
		for _, typo := range []string{"data.>", "*.dta.>"} {
			w.reload(strings.Replace(withDeliver, "*.data.>", typo, 1), w.hubs...)
			sent := w.up.send(3)
			w.shows(w.leader("DATA"), health.DeliveryFailing, "no export fits")
			w.reload(withDeliver, w.hubs...)
			w.well()
			w.equal("the hub", heard(sub), sent)
		}
		w.reload(strings.Replace(withDeliver, "*.data.>", "*.data.rare", 1), w.hubs...)
		w.up.send(3)
		time.Sleep(time.Minute)
		w.well()
	})
}

func TestSecondFilterIsRefused(t *testing.T) {
	run(t, 1, 1, func(w *world) {
		w.join(recipe())
		for _, c := range [][2]string{{"plant.sync.>", "would end the delivery of plant.cmd.>"}, {"plant.sync.>,plant.cmd.>", "cannot have several"}, {"plant.>", "<nil>"}} {
			req := planning.SetRequest{Pattern: "*"}
			req.Edit.Entries.Imports = []plan.Import{{Stream: "CMD", Filter: c[0]}}
			if err := w.hub.Do(req.Command(), req, &[]planning.SetResult{}); !strings.Contains(fmt.Sprint(err), c[1]) {
				w.T.Errorf("%s: %v", c[0], err)
			}
		}
	})
}

func TestWhy(t *testing.T) {
	run(t, 1, 1, func(w *world) {
		w.join(recipe())
		for _, c := range []struct {
			at            *scenario.Machine
			subject, want string
		}{
			{w.hub, "plant.data.a", "stream DATA delivers plant.data.a: 0 waiting"},
			{w.hub, "data.a", "stream DATA delivers only *.data.>"},
			{w.edge, "cmd.a", "stream CMD delivers plant.cmd.a as cmd.a"},
			{w.edge, "plant.cmd.a", "stream CMD delivers plant.cmd.a as cmd.a"},
		} {
			var paths []admin.Path
			w.Must("why", c.at.Do(admin.WhyCommand, admin.WhyRequest{Subject: c.subject}, &paths))
			if !strings.Contains(fmt.Sprint(paths), c.want) {
				w.T.Errorf("why %s: %v", c.subject, paths)
			}
		}
	})
}

// The settings are those of the manual.
func TestSparkplugHostHearsAnOutage(t *testing.T) {
	eachHub(t, func(w *world) {
		w.reload(withMQTT+`deliver: [{ stream: SPARKPLUG, subjects: "spBv1//0.>" }]`, w.hubs...)
		var reports []string
		for _, kind := range []string{"NBIRTH", "NDATA", "NDEATH", "DBIRTH", "DDATA", "DDEATH"} {
			reports = append(reports, "spBv1//0.york."+kind+".>")
		}
		w.join(plan.Plan{
			Exports: []plan.Export{{Subjects: reports, To: "SPARKPLUG"}},
			Live:    []plan.Live{{Down: "spBv1//0.york.NCMD.>"}, {Down: "spBv1//0.york.DCMD.>"}, {Down: "spBv1//0.STATE.>"}},
		})
		host := w.dial(w.hub, mqtttest.Connect{ClientID: "host"})
		host.Subscribe("spBv1.0/york/#", 1)
		topic := func(kind string) string { return "spBv1.0/york/" + kind + "/press" }
		live := func() *mqtttest.Client {
			node := w.dial(w.edge, mqtttest.Connect{ClientID: "press", Will: &mqtttest.Message{Topic: topic("NDEATH"), QoS: 1}})
			node.Subscribe(topic("NCMD"), 1)
			node.Publish(mqtttest.Message{Topic: topic("NBIRTH"), Payload: "metrics"})
			node.Publish(mqtttest.Message{Topic: topic("NDATA"), Payload: "values"})
			return node
		}
		w.Cut(w.edge, w.hubs...)
		live().Conn.Close()
		time.Sleep(30 * time.Second)
		node := live()
		w.Net.Heal()
		for _, kind := range []string{"NBIRTH", "NDATA", "NDEATH", "NBIRTH", "NDATA"} {
			if got := host.Receive().Topic; got != topic(kind) {
				w.T.Fatalf("the host gets %s, want %s", got, kind)
			}
		}
		host.Publish(mqtttest.Message{Topic: topic("NCMD"), Payload: "rebirth"})
		if got := node.Receive(); got.Payload != "rebirth" {
			w.T.Errorf("the node gets %+v", got)
		}
		w.well()
	})
}

func TestRawToReachesSubscribersBesideSummaries(t *testing.T) {
	eachHub(t, func(w *world) {
		p := recipe()
		x := &p.Exports[0]
		x.To, x.Reduce, x.RawTo = "SUMS", "every=1h", "DATA"
		w.join(p)
		w.up.subscribe("scada").expect(w.up.send(3))
		w.well()
	})
}
