package member_test

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/requests"
	"petiole/internal/mqtt"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/nodetest"
	"petiole/internal/testkit/simnet"
	"petiole/storage"
)

// mqttCluster is a cluster of three nodes that serve MQTT. It runs in a bubble.
type mqttCluster struct {
	*nodetest.Cluster
	t   *testing.T
	net *simnet.Network

	doubts [3]atomic.Int64 // the calls of mqtt.Options.Unsure, by node
	losses [3]atomic.Int64 // likewise for mqtt.Options.Lost
}

func startMQTT(t *testing.T) *mqttCluster { return startMQTTWith(t, nil) }

func startMQTTWith(t *testing.T, configure func(int, *nodetest.Config)) *mqttCluster {
	c := &mqttCluster{t: t, net: simnet.New()}
	c.net.SetDelay(time.Millisecond)
	c.Cluster = nodetest.Start(t, nodetest.Options{Net: c.net, Configure: configure})
	for i := range c.Nodes {
		c.serve(i)
	}
	return c
}

func (c *mqttCluster) serve(i int) {
	m := c.Nodes[i]
	relay := m.Node.MQTT
	unsure := func() { c.doubts[i].Add(1) }
	lost := func(mqtt.Drop) { c.losses[i].Add(1) }
	server := mqtt.New(m.Broker, mqtt.Options{Log: slog.New(slog.NewTextHandler(c.t.Output(), nil)).With("at", m.Name), Settle: relay.Settle, Unsure: unsure, Lost: lost})
	server.UseRetained(relay)
	relay.Serve(mqttsession.Options{PublishWill: server.PublishWill, RouteBroken: server.SessionOptions(mqttsession.Limits{}).RouteBroken}, 0, 0)
	server.UseSessions(relay)
}

func (c *mqttCluster) restart(i int) {
	c.Restart(i)
	c.serve(i)
}

func (c *mqttCluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *mqttCluster) dial(node int, connect mqtttest.Connect) *mqtttest.Client {
	c.t.Helper()
	conn, err := c.Nodes[node].Broker.InProcessMQTT()
	c.check(err)
	return mqtttest.Dial(c.t, conn, packet.V311, connect)
}

// create creates a stream for the subjects below its name, and returns its leader.
func (c *mqttCluster) create(name string, replicas int) int {
	c.t.Helper()
	return c.createWith(0, name, replicas)
}

// createWith is create, with the node that gets the request.
func (c *mqttCluster) createWith(node int, name string, replicas int) int {
	c.t.Helper()
	cfg, _ := requests.NormalizeClustered(&api.StreamConfig{Name: name, Subjects: []string{name + ".>"}, Replicas: replicas})
	_, err := c.Nodes[node].Node.Cluster.CreateStream(context.Background(), broker.GlobalAccount, cfg)
	c.check(err)
	return c.Leader(name)
}

// lead moves a stream's leadership to a node.
func (c *mqttCluster) lead(stream string, node int) {
	c.t.Helper()
	if c.Leader(stream) != node {
		c.check(c.Nodes[node].Node.Cluster.StepDown(context.Background(), broker.GlobalAccount, stream, &api.Placement{Preferred: c.Nodes[node].Name}))
	}
	rest(time.Second)
}

// stored returns the payloads that a stream's leader has durably.
func (c *mqttCluster) stored(stream string) (list []string) {
	s, _ := c.Nodes[c.Leader(stream)].Engine.StreamOf(broker.GlobalAccount, stream)
	c.check(s.Range(1, func(m storage.Message) bool {
		list = append(list, string(m.Data))
		return true
	}))
	return list
}

func (c *mqttCluster) receive(client *mqtttest.Client, payload string) mqtttest.Message {
	c.t.Helper()
	m := client.Receive()
	if m.Payload != payload {
		c.t.Fatalf("received %+v, want %q", m, payload)
	}
	return m
}

func TestMQTTAcrossNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startMQTT(t)
		c.create("S", 3)
		office := c.dial(0, mqtttest.Connect{ClientID: "office", Resume: true})
		office.Subscribe("S/#", 2)
		rest(time.Second) // the session has all retained messages, which are none
		office.Disconnect()
		for stream, node := range map[string]int{"S": 1, api.MQTTQueue: 2, api.MQTTRetained: 1} {
			c.lead(stream, node)
		}

		sent := []string{"at node 0", "at node 1", "at node 2"}
		for node, payload := range sent {
			live := c.dial((node+1)%3, mqtttest.Connect{ClientID: "live"})
			live.Subscribe("S/"+payload, 1)
			press := c.dial(node, mqtttest.Connect{ClientID: "press", Resume: true})
			press.Publish(mqtttest.Message{Topic: "S/" + payload, Payload: payload, QoS: 2, Retain: true})
			for _, stream := range []string{"S", api.MQTTQueue, api.MQTTRetained} {
				if got := c.stored(stream); !slices.Equal(got, sent[:node+1]) {
					t.Fatalf("after the acknowledgement %s has %q", stream, got)
				}
			}
			c.receive(live, payload)
		}

		office = c.dial(1, mqtttest.Connect{ClientID: "office", Resume: true})
		late := c.dial(0, mqtttest.Connect{ClientID: "late"})
		late.Subscribe("S/+", 0)
		for _, payload := range sent {
			c.receive(office, payload)
			if m := c.receive(late, payload); !m.Retain {
				t.Errorf("%+v is not marked as retained", m)
			}
		}
		office.Quiet(time.Second)

		relay := c.Nodes[0].Node.MQTT
		if sessions, _, err := relay.Totals(t.Context()); err != nil || sessions != 2 {
			t.Errorf("a follower counts %d sessions: %v", sessions, err)
		}
		c.check(relay.Remove(t.Context(), broker.GlobalAccount, "office"))
		office.Closed()
		if list, err := relay.List(t.Context(), broker.GlobalAccount); err != nil || len(list) != 1 || list[0].ClientID != "press" {
			t.Errorf("the sessions are %+v, %v", list, err)
		}
	})
}

// A stream without a leader has no subscription, and a node without a replica does not have it in its
// catalog.
func TestMQTTWaitsForStreamWithoutLeader(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startMQTT(t)
		home := c.create("S", 1)
		near := (home + 1) % 3
		press := c.dial(near, mqtttest.Connect{ClientID: "press"})
		c.lead(api.MQTTQueue, near)
		c.Stop(home)
		rest(time.Second)
		press.Send(mqtttest.Message{Topic: "S/1", Payload: "held", QoS: 1, ID: 1}.Encode(packet.V311))
		press.Quiet(3 * time.Second)
		c.restart(home)
		press.Answer(packet.Puback, 1)
		if got := c.stored("S"); !slices.Equal(got, []string{"held"}) {
			t.Errorf("the stream has %q", got)
		}
	})
}

func TestMQTTGivesNoAcknowledgementForLostNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startMQTT(t)
		home := c.create("S", 1)
		near := (home + 1) % 3
		press := c.dial(near, mqtttest.Connect{ClientID: "press"})
		c.lead(api.MQTTQueue, near)
		c.net.Cut(c.Nodes[near].Name, c.Nodes[home].Name)
		press.Send(mqtttest.Message{Topic: "S/1", QoS: 1, ID: 1}.Encode(packet.V311))
		rest(100 * time.Millisecond)
		c.net.Reset(c.Nodes[near].Name, c.Nodes[home].Name)
		if unread := press.Closed(); len(unread) > 0 {
			t.Errorf("the client got %+v", unread)
		}
	})
}

// A node keeps the subscriptions of a silent leader for longer than the election of its successor takes.
func TestMQTTSharedSessionMissesNothingAtElection(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startMQTT(t)
		worker := c.dial(0, mqtttest.Connect{ClientID: "worker", Resume: true})
		worker.Subscribe("$share/workers/jobs", 1)
		worker.Disconnect()
		c.lead(api.MQTTQueue, 2)
		c.net.Partition([]string{"n2"}, []string{"n0", "n1"})
		c.Await("another node leads", func() bool {
			node, _ := c.Nodes[0].Node.Cluster.Leader(broker.GlobalAccount, api.MQTTQueue)
			return node != "" && node != "n2"
		})
		const jobs = 10
		for node := range 2 {
			press := c.dial(node, mqtttest.Connect{ClientID: "press"})
			for range jobs {
				press.Publish(mqtttest.Message{Topic: "jobs", Payload: "job", QoS: 1})
			}
		}
		worker = c.dial(1, mqtttest.Connect{ClientID: "worker", Resume: true})
		for range 2 * jobs {
			c.receive(worker, "job")
		}
	})
}

// Only a connection with a persistent session ends when the queue's leader changes. The next leader
// knows the client IDs and the wills of the others.
func TestMQTTSurvivesChangeOfLeaders(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startMQTT(t)
		device := func(node int, id string) *mqtttest.Client {
			return c.dial(node, mqtttest.Connect{ClientID: id, Will: &mqtttest.Message{Topic: "gone", Payload: id}})
		}
		watcher := c.dial(0, mqtttest.Connect{ClientID: "watcher"})
		watcher.Subscribe("gone", 0)
		c.lead(api.MQTTQueue, 1)
		dies, replaced, leaves := device(0, "dies"), device(0, "replaced"), device(0, "leaves")
		persistent := c.dial(0, mqtttest.Connect{ClientID: "persistent", Resume: true})
		c.lead(api.MQTTQueue, 2)
		persistent.Closed()
		c.Kill(2)
		dies.Conn.Close()
		leaves.Disconnect()
		c.receive(watcher, "dies")

		c.dial(1, mqtttest.Connect{ClientID: "replaced"})
		c.receive(watcher, "replaced")
		replaced.Closed()

		c.restart(2)
		c.Ready()
		c.lead(api.MQTTQueue, 0)
		device(2, "on a lost node")
		c.Kill(2)
		c.receive(watcher, "on a lost node")
		watcher.Quiet(20 * time.Second)

		c.Kill(1)
		watcher.Closed()
	})
}

// The subscriber is at node 0, the publisher at node 1, and node 2 leads.
func TestMQTTReportsWhatABrokenRouteMayHaveLost(t *testing.T) {
	cut := func(c *mqttCluster) { c.net.Partition([]string{"n0"}, []string{"n1"}) }
	for name, tc := range map[string]struct {
		qos            packet.Options
		traffic        bool
		fault          func(*mqttCluster)
		during, healed bool // whether there is a doubt by then
	}{
		"a cut":                  {qos: 1, traffic: true, fault: cut, during: true, healed: true},
		"a cut of a quiet route": {qos: 1, fault: cut, healed: true},
		"a cut at QoS 0":         {traffic: true, fault: cut},
		"a crash":                {qos: 1, traffic: true, fault: func(c *mqttCluster) { c.Kill(1); c.restart(1) }, during: true, healed: true},
		"a quiet crash":          {qos: 1, fault: func(c *mqttCluster) { c.Kill(1); c.restart(1) }},
		"a restart":              {qos: 1, traffic: true, fault: func(c *mqttCluster) { c.Stop(1); c.restart(1) }},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c := startMQTT(t)
				panel := c.dial(0, mqtttest.Connect{ClientID: "panel"})
				panel.Subscribe("a", tc.qos)
				rest(10 * time.Second)
				c.lead(api.MQTTQueue, 2)
				if tc.traffic {
					c.dial(1, mqtttest.Connect{ClientID: "press"}).Publish(mqtttest.Message{Topic: "a", Payload: "1", QoS: 1})
					c.receive(panel, "1")
				}
				tc.fault(c)
				rest(time.Minute)
				during := c.doubts[0].Load() > 0
				c.net.Heal()
				rest(time.Minute)
				if healed := c.doubts[0].Load() > 0; during != tc.during || healed != tc.healed || c.doubts[2].Load() > 0 {
					t.Errorf("a doubt during the fault: %v, after it: %v, at the leader: %v", during, healed, c.doubts[2].Load() > 0)
				}
			})
		})
	}
}
