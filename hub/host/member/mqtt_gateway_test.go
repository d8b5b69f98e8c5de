package member_test

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/requests"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/nodetest"
	"petiole/internal/testkit/simnet"
	"petiole/node/ops/admin"
)

// startMQTTGateways starts two clusters that serve MQTT. near has one node, and far has three.
// configure changes the nodes of both.
func startMQTTGateways(t *testing.T, configure ...func(*nodetest.Config)) (near, far *mqttCluster) {
	net := simnet.New()
	net.SetDelay(time.Millisecond)
	start := func(name, other string, nodes int) *mqttCluster {
		c := &mqttCluster{t: t, net: net}
		c.Cluster = nodetest.Start(t, nodetest.Options{
			Name: name, Nodes: nodes, Net: net, Gateways: []string{other},
			Configure: func(_ int, c *nodetest.Config) {
				c.Node.Gateway.Confirmations = true
				for _, fn := range configure {
					fn(c)
				}
			},
		})
		for i := range c.Nodes {
			if c.Nodes[i].Engine != nil {
				c.serve(i)
			}
		}
		return c
	}
	near, far = start("near", "far", 1), start("far", "near", 3)
	rest(3 * time.Second)
	return near, far
}

func TestMQTTAcrossGateways(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		near, far := startMQTTGateways(t)
		far.create("S", 3)
		session := func(c *mqttCluster, id string) *mqtttest.Client {
			return c.dial(0, mqtttest.Connect{ClientID: id, Resume: true})
		}
		subscribe := func(c *mqttCluster, id string, filters ...string) {
			client := session(c, id)
			for _, filter := range filters {
				client.Subscribe(filter, 2)
			}
			rest(time.Second) // the session has all retained messages, which are none
			client.Disconnect()
		}
		subscribe(near, "office", "S/#", "$share/both/S/#")
		subscribe(far, "office", "S/#", "alarm")
		subscribe(far, "worker", "$share/far/S/#")
		subscribe(far, "idle", "$share/both/S/#")
		press := session(near, "press")
		var sent []string
		expectStored := func() {
			t.Helper()
			if got := far.stored("S"); !slices.Equal(got, sent) {
				t.Fatalf("the stream has %q, want %q", got, sent)
			}
		}

		// The gateway ends at the stream's leader, at the queue's leader, and at neither.
		for node := range 3 {
			far.lead("S", node)
			far.lead(api.MQTTQueue, (node+1)%3)
			live := far.dial(node, mqtttest.Connect{ClientID: "live"})
			live.Subscribe("S/+", 1)
			sent = append(sent, strconv.Itoa(node))
			press.Publish(mqtttest.Message{Topic: "S/1", Payload: sent[node], QoS: 2, Retain: true})
			expectStored()
			if n := len(far.stored(api.MQTTQueue)); n != len(sent) {
				t.Fatalf("after %d acknowledgements the far queue has %d messages", len(sent), n)
			}
			far.receive(live, sent[node])
			live.Quiet(time.Second)
			live.Disconnect()
		}

		// While the far cluster is down, only what it captures is held. A node that starts meanwhile
		// does not know what that is.
		hold := func(id, topic string) *mqtttest.Client {
			c := near.dial(0, mqtttest.Connect{ClientID: id})
			c.Send(mqtttest.Message{Topic: topic, Payload: id, QoS: 1, ID: 1}.Encode(packet.V311))
			c.Quiet(3 * time.Second)
			return c
		}
		for _, restartNear := range []bool{false, true} {
			for node := range 3 {
				far.Kill(node)
			}
			if rest(time.Second); restartNear {
				near.restart(0)
				near.Ready()
			} else {
				press.Publish(mqtttest.Message{Topic: "local", QoS: 1})
			}
			sent = append(sent, "held "+strconv.FormatBool(restartNear))
			held := []*mqtttest.Client{hold(sent[len(sent)-1], "S/1"), hold("alarm", "alarm")}
			for node := range 3 {
				far.restart(node)
			}
			far.Leader("S")
			far.Leader(api.MQTTQueue)
			for _, c := range held {
				c.Answer(packet.Puback, 1)
				c.Disconnect()
			}
			expectStored()
		}

		drain := func(c *mqttCluster, id string, want ...string) {
			t.Helper()
			client := session(c, id)
			var got []string
			for range want {
				got = append(got, client.Receive().Payload)
			}
			if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
				t.Errorf("%s received %q, want %q", id, got, want)
			}
			client.Quiet(time.Second)
		}
		drain(near, "office", slices.Concat(sent, sent)...)
		drain(far, "office", append(sent, "alarm", "alarm")...)
		drain(far, "worker", sent...)
		drain(far, "idle") // its group has a member in the publisher's cluster

		// A filter that has ended no longer holds messages.
		far.check(far.Nodes[0].Node.MQTT.Remove(t.Context(), broker.GlobalAccount, "office"))
		rest(3 * time.Second)
		press = near.dial(0, mqtttest.Connect{ClientID: "sensor"})
		near.net.Partition([]string{"near0"}, []string{"far0", "far1", "far2"})
		press.Publish(mqtttest.Message{Topic: "alarm", QoS: 1})

		// A cut that is not noticed yet leaves the outcome unknown.
		press.Send(mqtttest.Message{Topic: "S/1", QoS: 1, ID: 9}.Encode(packet.V311))
		if unread := press.Closed(); len(unread) > 0 {
			t.Errorf("the client got %+v", unread)
		}
	})
}

// The gateway ends at far0, which has no JetStream, and so knows nothing without the other nodes.
func TestMQTTWaitsForClusterBehindNodeWithoutJetStream(t *testing.T) {
	for name, founders := range map[string][]string{"nodes": {"far1", "far2"}, "routes": nil} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				near, far := startMQTTGateways(t, func(c *nodetest.Config) {
					switch c.Broker.ServerName {
					case "far0":
						c.Engine, c.Broker.JetStream, c.Node.Cluster.Nodes = nil, false, founders
						if founders != nil {
							c.Node.Mesh.Routes = nil
						}
					case "far1", "far2":
						c.Node.Cluster.Nodes = []string{"far1", "far2"}
					}
				})
				far.createWith(1, "S", 2)
				far.Kill(1)
				far.Kill(2)
				far.Restart(0)
				near.restart(0)
				near.Ready()
				press := near.dial(0, mqtttest.Connect{ClientID: "press"})
				press.Send(mqtttest.Message{Topic: "S/1", Payload: "held", QoS: 1, ID: 1}.Encode(packet.V311))
				press.Quiet(3 * time.Second)
				troubles := func() []admin.Trouble { return near.Nodes[0].Node.Gateway.Status().Troubles }
				if list := troubles(); len(list) != 1 || !strings.Contains(list[0].Text, "no MQTT message at QoS 1 or 2: cluster far") {
					t.Errorf("the status reports %+v", list)
				}

				far.restart(1)
				far.restart(2)
				far.Leader("S")
				press.Answer(packet.Puback, 1)
				if got := far.stored("S"); !slices.Equal(got, []string{"held"}) || len(troubles()) > 0 {
					t.Errorf("the stream has %q, and the status reports %+v", got, troubles())
				}
			})
		})
	}
}

func TestMQTTStoredWillWaitsForGateway(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		near, far := startMQTTGateways(t)
		far.create("S", 1)
		conn, err := near.Nodes[0].Broker.InProcessMQTT()
		near.check(err)
		// The delay keeps the will stored through the stop.
		will := &mqtttest.Message{Topic: "S/1", Payload: "gone", QoS: 1, Properties: mqtttest.Int(packet.WillDelay, 2)}
		mqtttest.Dial(t, conn, packet.V5, mqtttest.Connect{ClientID: "press", Properties: mqtttest.Int(packet.SessionExpiry, 600), Will: will})
		near.Kill(0)
		near.net.Partition([]string{"near0"}, []string{"far0", "far1", "far2"})
		near.restart(0)
		near.Leader(api.MQTTQueue)
		rest(4 * time.Second)
		near.net.Heal()
		rest(8 * time.Second)
		if got := far.stored("S"); !slices.Equal(got, []string{"gone"}) {
			t.Errorf("the stream has %q", got)
		}
	})
}

func TestMQTTRemoteStreamDoesNotAnswerOnResponseTopic(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		near, far := startMQTTGateways(t, func(c *nodetest.Config) {
			c.Engine.Accounts = map[string]jetstream.AccountLimits{"LINE": {}}
			c.Broker.Accounts = []broker.AccountOptions{
				{Name: "LINE", Exports: []accounts.Export{{Subject: "S.>", Service: true}}},
				{Name: "OFFICE", Imports: []accounts.Import{{Account: "LINE", Subject: "S.>", Service: true}}},
			}
		})
		cfg, _ := requests.NormalizeClustered(&api.StreamConfig{Name: "S", Subjects: []string{"S.>"}, Replicas: 1})
		_, err := far.Nodes[0].Node.Cluster.CreateStream(t.Context(), "LINE", cfg)
		far.check(err)
		other := (far.LeaderOf("LINE", "S") + 1) % 3
		header := wire.AppendHeader(nil, "Nmqtt-Response", "re/1")
		for _, from := range []*nodetest.Member{near.Nodes[0], far.Nodes[other]} {
			for _, account := range []string{"LINE", "OFFICE"} {
				acc, answers := from.Broker.Account().Named(account), make(chan string, 2)
				sub, err := acc.Handle("re.*", func(m *broker.Msg) { answers <- string(m.Subject) })
				far.check(err)
				rest(time.Second)
				acc.Publish("S.1", "re.1", header, nil)
				acc.Publish("S.1", "re.inbox", header, nil) // a NATS client has copied the headers
				rest(time.Second)
				if n := len(answers); n != 1 || <-answers != "re.inbox" {
					t.Errorf("%s at %s got %d answers, want only that to its inbox", account, from.Name, n)
				}
				sub.Close()
			}
		}
	})
}

func TestMQTTReportsWhatABrokenGatewayMayHaveLost(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		near, far := startMQTTGateways(t)
		panel := near.dial(0, mqtttest.Connect{ClientID: "panel"})
		panel.Subscribe("a", 1)
		far.dial(0, mqtttest.Connect{ClientID: "press"}).Publish(mqtttest.Message{Topic: "a", Payload: "1", QoS: 1})
		near.receive(panel, "1")
		far.Stop(1)
		rest(time.Second)
		before := near.doubts[0].Load()
		near.net.Partition([]string{"near0"}, []string{"far0", "far2"})
		rest(time.Minute)
		if after := near.doubts[0].Load(); before > 0 || after == 0 {
			t.Errorf("%d doubts after a stop, and %d after a cut", before, after)
		}
	})
}

func TestMQTTReportsWhatAQuietCutHasLost(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		near, far := startMQTTGateways(t)
		near.dial(0, mqtttest.Connect{ClientID: "panel"}).Subscribe("a", 1)
		far.dial(0, mqtttest.Connect{ClientID: "office", Resume: true}).Subscribe("b", 1)
		leaf := near.Nodes[0].Broker.Account().NewLeaf(broker.LeafOptions{Send: func(*broker.LeafMsg) {}})
		defer leaf.Close()
		publish := func(subjects ...string) {
			b := leaf.Batch()
			defer b.Flush()
			for _, subject := range subjects {
				b.Publish(&broker.LeafMsg{Subject: []byte(subject), Header: wire.AppendHeader(nil, "Nmqtt-Pub", "1")})
			}
		}
		rest(15 * time.Second)
		publish("b")
		near.net.Partition([]string{"near0"}, []string{"far0", "far1", "far2"})
		rest(30 * time.Second)
		publish("b", "unwanted")
		near.net.Heal()
		rest(15 * time.Second)
		if lost, doubts := near.losses[0].Load(), near.doubts[0].Load(); lost != 1 || doubts == 0 {
			t.Errorf("%d losses and %d doubts, want one loss and a doubt", lost, doubts)
		}
	})
}
