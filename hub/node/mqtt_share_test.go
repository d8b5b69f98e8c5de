package node_test

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/mqtt/mqtttest"
	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/bubble"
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
