package member_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/nodetest"
)

// The member takes nothing at first, so its node returns what exceeds its share to the queue.
func TestMQTTSharedBacklogReachesCleanMemberOfAnotherNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := startMQTT(t)
		c.dial(0, mqtttest.Connect{ClientID: "first"})
		c.lead(api.MQTTQueue, 0)
		away := c.dial(0, mqtttest.Connect{ClientID: "away", Resume: true})
		away.Subscribe("$share/g/jobs", 1)
		away.Disconnect()
		const jobs = 30
		press := c.dial(0, mqtttest.Connect{ClientID: "press"})
		for i := range jobs {
			press.Publish(mqtttest.Message{Topic: "jobs", Payload: strconv.Itoa(i) + strings.Repeat(" ", 60<<10), QoS: 1})
		}
		conn, err := c.Nodes[1].Broker.InProcessMQTT()
		c.check(err)
		worker := mqtttest.Dial(t, conn, packet.V5, mqtttest.Connect{Properties: mqtttest.Int(packet.ReceiveMaximum, 1)})
		worker.Subscribe("$share/g/jobs", 1)
		time.Sleep(5 * time.Second)
		if n := len(c.stored(api.MQTTQueue)); n == 0 || n == jobs {
			t.Errorf("the queue keeps %d of %d messages for a member that is stuck", n, jobs)
		}
		got := map[string]int{}
		for len(got) < jobs {
			p, ok := worker.Poll(70 * time.Second)
			name := strings.TrimSpace(p.Message.Payload)
			if got[name]++; !ok || got[name] > 1 {
				t.Fatalf("the member gets %v", got)
			}
			worker.Acknowledge(p.Message)
		}
		worker.Quiet(2 * time.Second)
		c.dial(2, mqtttest.Connect{ClientID: "away", Resume: true}).Quiet(time.Second)
	})
}

// The other cluster's queue was not asked, so it must not seem to take what the member here declines.
func TestMQTTSharedMessageDeclinedBesideAnotherCluster(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		near, far := startMQTTGateways(t)
		far.dial(0, mqtttest.Connect{ClientID: "large", Resume: true}).Subscribe("$share/g/jobs", 1)
		conn, err := near.Nodes[0].Broker.InProcessMQTT()
		near.check(err)
		mqtttest.Dial(t, conn, packet.V5, mqtttest.Connect{Properties: mqtttest.Int(packet.MaximumPacketSize, 64)}).Subscribe("$share/g/jobs", 1)
		rest(time.Second)
		near.dial(0, mqtttest.Connect{ClientID: "press"}).Publish(mqtttest.Message{Topic: "jobs", Payload: strings.Repeat("x", 100), QoS: 1})
		rest(time.Second)
		if n := near.losses[0].Load(); n != 1 {
			t.Errorf("%d losses are counted, want 1", n)
		}
	})
}

// withWorker adds the user "worker", who may not read the given subjects. Other clients need no login.
func withWorker(o broker.Options, denied ...string) broker.Options {
	worker := broker.User{Name: "worker", Password: "p", Permissions: &broker.Permissions{Subscribe: broker.SubjectPermission{Deny: denied}}}
	o.Users, o.NoAuthUser = []broker.User{{Name: "app", Password: "p"}, worker}, "app"
	return o
}

// What no member in this cluster may read goes to the other cluster, whichever node gets it.
func TestMQTTDeniedSharedMessageReachesAnotherCluster(t *testing.T) {
	for _, persistent := range [][2]bool{{true, true}, {true, false}, {false, true}, {false, false}} {
		t.Run(fmt.Sprint(persistent), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				there, here := startMQTTGateways(t, func(c *nodetest.Config) { c.Broker = withWorker(c.Broker, "jobs.secret") })
				denied := here.dial(1, mqtttest.Connect{ClientID: "denied", Resume: persistent[0], Username: "worker", Password: "p"})
				denied.Subscribe("$share/g/jobs/#", 1)
				reader := there.dial(0, mqtttest.Connect{ClientID: "reader", Resume: persistent[1]})
				reader.Subscribe("$share/g/jobs/#", 1)
				rest(time.Second)
				for node := range here.Nodes {
					press := here.dial(node, mqtttest.Connect{ClientID: fmt.Sprint("press", node)})
					press.Publish(mqtttest.Message{Topic: "jobs/secret", Payload: "secret", QoS: 1})
					there.receive(reader, "secret")
					press.Publish(mqtttest.Message{Topic: "jobs/open", Payload: "open", QoS: 1})
					here.receive(denied, "open")
				}
				reader.Quiet(time.Second)
				denied.Quiet(time.Second)
				for node := range here.Nodes {
					if n := here.losses[node].Load(); n > 0 {
						t.Errorf("node %d counts %d losses", node, n)
					}
				}
			})
		})
	}
}

// A node that does not yet know of a denial passes over the member in the other cluster. That is a loss.
func TestMQTTSharedMessageDeniedUnderWay(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		options := map[string]broker.Options{}
		there, here := startMQTTGateways(t, func(c *nodetest.Config) {
			c.Broker = withWorker(c.Broker)
			options[c.Broker.ServerName] = c.Broker
		})
		here.dial(1, mqtttest.Connect{ClientID: "denied", Username: "worker", Password: "p"}).Subscribe("$share/g/jobs/#", 1)
		there.dial(0, mqtttest.Connect{ClientID: "reader", Resume: true}).Subscribe("$share/g/jobs/#", 1)
		press := here.dial(0, mqtttest.Connect{ClientID: "press"})
		rest(time.Second)
		member := here.Nodes[1]
		here.check(member.Broker.Reload(withWorker(options[member.Name], "jobs.secret")))
		press.Publish(mqtttest.Message{Topic: "jobs/secret", QoS: 1})
		rest(time.Second)
		if n := here.losses[1].Load(); n != 1 {
			t.Errorf("%d losses are counted, want 1", n)
		}
	})
}
