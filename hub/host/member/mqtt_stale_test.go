package member_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/requests"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/nodetest"
)

// A node that wakes from a freeze is in the same state as one that has just been cut off: it has missed
// the cluster's decisions, and none of its timers has told it so.

func (c *mqttCluster) isolate(node int) {
	c.net.Partition([]string{c.Nodes[node].Name}, []string{c.Nodes[(node+1)%3].Name, c.Nodes[(node+2)%3].Name})
}

// createAt creates a stream with one replica on a node.
func (c *mqttCluster) createAt(name string, node int) {
	c.t.Helper()
	cfg, _ := requests.NormalizeClustered(&api.StreamConfig{Name: name, Subjects: []string{name + ".>"}, Replicas: 1})
	_, err := c.Nodes[node].Node.Cluster.CreateStream(c.t.Context(), broker.GlobalAccount, cfg)
	if c.check(err); c.Leader(name) != node {
		c.t.Fatalf("%s is not at node %d", name, node)
	}
}

func TestMQTTStaleNodeAcknowledgesNothing(t *testing.T) {
	t.Run("new stream", func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			c := startMQTT(t)
			home := slices.IndexFunc(c.Nodes, func(m *nodetest.Member) bool { return m.Name == m.Node.Cluster.MetaLeader() })
			stale := (home + 1) % 3
			press := c.dial(stale, mqtttest.Connect{ClientID: "press"})
			c.lead(api.MQTTQueue, (home+2)%3)
			c.net.Partition([]string{c.Nodes[stale].Name}, []string{c.Nodes[home].Name})
			c.createAt("S", home)
			press.Send(mqtttest.Message{Topic: "S/1", Payload: "held", QoS: 1, ID: 1}.Encode(packet.V311))
			press.Quiet(3 * time.Second)
			c.net.Heal()
			press.Answer(packet.Puback, 1)
			if got := c.stored("S"); !slices.Equal(got, []string{"held"}) {
				t.Errorf("the stream has %q", got)
			}
		})
	})
	t.Run("new subscription and retained message", func(t *testing.T) {
		bubble.Test(t, func(t *testing.T) {
			c := startMQTT(t)
			c.createAt("S", 2)
			press := c.dial(2, mqtttest.Connect{ClientID: "press"})
			c.lead(api.MQTTQueue, 2)
			c.lead(api.MQTTRetained, 2)
			c.isolate(2)
			press.Send(mqtttest.Message{Topic: "S/1", Payload: "held", QoS: 1, ID: 1}.Encode(packet.V311))
			cleared := make(chan []broker.Lack, 1) // this leader has no message to remove, but its successor may
			c.Nodes[2].Node.MQTT.Retain(broker.GlobalAccount, &mqttsession.Message{Subject: "r"}, broker.NewPart(broker.Producer{}, func(lacks []broker.Lack) { cleared <- lacks }))
			press.Quiet(2 * time.Second)
			if len(<-cleared) == 0 {
				t.Error("the deposed leader has confirmed that no message is retained")
			}
			office := c.dial(0, mqtttest.Connect{ClientID: "office", Resume: true})
			office.Subscribe("S/#", 1)
			c.net.Heal()
			press.Answer(packet.Puback, 1)
			c.receive(office, "held")
		})
	})
}

func TestMQTTDeposedLeaderPublishesNoWill(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startMQTT(t)
		device := func(node int, id string) *mqtttest.Client {
			return c.dial(node, mqtttest.Connect{ClientID: id, Will: &mqtttest.Message{Topic: "gone", Payload: id}})
		}
		watcher := c.dial(0, mqtttest.Connect{ClientID: "watcher"})
		watcher.Subscribe("gone", 0)
		c.lead(api.MQTTQueue, 2)
		var early atomic.Int32
		_, err := c.Nodes[2].Broker.Account().Handle("gone", func(*broker.Msg) { early.Add(1) })
		c.check(err)
		closes, hangs, stays := device(2, "closes"), device(2, "hangs"), device(2, "stays")

		c.isolate(2)
		closes.Conn.Close()
		rest(2 * time.Second)
		device(1, "closes")
		device(1, "hangs")
		hangs.Closed()
		stays.Closed()
		if n := early.Load(); n > 0 {
			t.Errorf("the isolated node has published %d wills", n)
		}
		c.net.Heal()
		c.receive(watcher, "stays")
		watcher.Quiet(20 * time.Second)
	})
}

// A new leader counts a connection as lost if its node does not register it in time. That client must
// connect again, because its will may have been published.
func TestMQTTLateRegistrationClosesClientWithWill(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startMQTTWith(t, func(_ int, c *nodetest.Config) { c.Node.Mesh.Timing.Silence = time.Minute }) // a frozen node notices no silence
		withWill := c.dial(2, mqtttest.Connect{ClientID: "with", Will: &mqtttest.Message{Topic: "gone"}})
		without := c.dial(2, mqtttest.Connect{ClientID: "without"})
		c.lead(api.MQTTQueue, 1)
		c.lead(api.MQTTQueue, 0)
		withWill.Ping() // it was registered in time

		c.isolate(2)
		c.lead(api.MQTTQueue, 1)
		rest(20 * time.Second)
		withWill.Ping()
		c.net.Heal()
		withWill.Closed()
		without.Quiet(15 * time.Second)
		without.Ping()
	})
}

// A leader that loses a node publishes its clients' wills. They must connect again, even if a successor would take them.
func TestMQTTPublishedWillClosesClientUnderNextLeader(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startMQTT(t)
		watcher := c.dial(1, mqtttest.Connect{ClientID: "watcher"})
		watcher.Subscribe("gone", 0)
		c.lead(api.MQTTQueue, 0)
		device := c.dial(2, mqtttest.Connect{ClientID: "device", Will: &mqtttest.Message{Topic: "gone", Payload: "device"}})
		c.net.Reset(c.Nodes[2].Name, c.Nodes[0].Name)
		c.receive(watcher, "device")
		rest(2 * time.Second)
		c.lead(api.MQTTQueue, 1)
		device.Closed()
	})
}
