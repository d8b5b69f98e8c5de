package mqtt

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/mqtttest"
)

func TestOverlappingFiltersGetOneCopy(t *testing.T) {
	inEachVersion(t, broker.Options{}, Options{}, func(t *testing.T, r *rig, v packet.Version) {
		subs := []*mqtttest.Client{r.dial(v, mqtttest.Connect{}), r.dial(v, mqtttest.Connect{})}
		for qos, filter := range []string{"a/#", "+", "a"} {
			for _, c := range subs {
				c.Subscribe(filter, packet.Options(qos))
			}
		}
		pub := r.dial(v, mqtttest.Connect{})
		for qos := range uint8(3) {
			payload := strings.Repeat("x", 20<<10*int(qos)) // receivers share the buffer of a large one
			pub.Publish(mqtttest.Message{Topic: "a", QoS: qos, Payload: payload})
			for _, c := range subs {
				m := c.Receive()
				equal(t, "QoS", m.QoS, qos)
				equal(t, "the payload is intact", m.Payload == payload, true)
				c.Quiet(time.Second)
			}
		}
	})
}

func TestSharedSubscriptionsAreNamedByGroupAndFilter(t *testing.T) {
	inEachVersion(t, broker.Options{}, Options{}, func(t *testing.T, r *rig, v packet.Version) {
		var clients []*mqtttest.Client
		for _, filter := range []string{"$share/g/a/#", "$share/g/a/#", "$share/g/a/+"} {
			c := r.dial(v, mqtttest.Connect{})
			c.Subscribe(filter, 0)
			clients = append(clients, c)
		}
		for range 10 {
			r.broker.Account().Publish("a.b", "", nil, nil)
		}
		var got [3]int
		for i, c := range clients {
			for _, ok := c.Poll(time.Second); ok; _, ok = c.Poll(time.Second) {
				got[i]++
			}
		}
		equal(t, "messages for each group", [2]int{got[0] + got[1], got[2]}, [2]int{10, 10})
	})
}

var atQoS1 = wire.AppendHeader(nil, mqttheader.QoS, "1")

func TestWindowAndResends(t *testing.T) {
	inEachVersion(t, broker.Options{}, Options{MaxAckPending: 2, AckWait: time.Minute}, func(t *testing.T, r *rig, v packet.Version) {
		c := r.dial(v, mqtttest.Connect{})
		c.Subscribe("a", 1)
		for _, payload := range []string{"1", "2", "3"} {
			r.broker.Account().Publish("a", "", atQoS1, []byte(payload))
		}
		first, second := c.Next().Message, c.Next().Message
		c.Quiet(59 * time.Second)
		if v == packet.V5 {
			c.Quiet(time.Hour)
		} else {
			for _, m := range []mqtttest.Message{first, second} {
				if again := c.Next().Message; !again.Dup || again.ID != m.ID || again.Payload != m.Payload {
					t.Fatalf("%+v was sent again as %+v", m, again)
				}
			}
		}
		c.Acknowledge(second)
		equal(t, "payload", c.Next().Payload, "3")
	})
}

func TestSubscriberThatNeverAcknowledgesIsDisconnected(t *testing.T) {
	inRig(t, broker.Options{MaxPending: 64 << 10, MaxPayload: 32 << 10}, Options{MaxAckPending: 1}, func(t *testing.T, r *rig) {
		c := r.dial(packet.V5, mqtttest.Connect{})
		c.Subscribe("a", 1)
		for range 10 {
			r.broker.Account().Publish("a", "", atQoS1, make([]byte, 16<<10))
		}
		c.Closed()
		synctest.Wait()
		equal(t, "slow consumers", r.broker.Stats().SlowConsumers, 1)
	})
}

func TestQoS0DoesNotAllocate(t *testing.T) {
	r := newRig(t, broker.Options{}, Options{})
	conn := r.pipe()
	defer conn.Close()
	exchange := func(out, in []byte) {
		if _, err := conn.Write(out); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(conn, in); err != nil {
			t.Fatal(err)
		}
	}
	exchange(mqtttest.Connect{}.Encode(packet.V311), make([]byte, 4))
	exchange(mqtttest.Subscribe(packet.V311, 1, nil, mqtttest.Filter{Filter: "plant/#"}), make([]byte, 5))
	const n = 400
	out := []byte(strings.Repeat(string(mqtttest.Message{Topic: "plant/press/7", Payload: "21.5"}.Encode(packet.V311)), n))
	in := make([]byte, len(out))
	// A pipe allocates a little for each write.
	if allocs := testing.AllocsPerRun(20, func() { exchange(out, in) }); allocs > n/10 {
		t.Errorf("%v allocations for %d messages", allocs, n)
	}
}

func TestNoResendOnLiveConnection(t *testing.T) {
	for wait, qos := range map[time.Duration][]uint8{0: {1, 2}, time.Second: {2}} {
		inEachVersion(t, broker.Options{}, Options{AckWait: wait}, func(t *testing.T, r *rig, v packet.Version) {
			for _, qos := range qos {
				r.UseSessions(noSessions{r.Server})
				clean := r.dial(v, mqtttest.Connect{})
				clean.Subscribe("a", packet.Options(qos))
				r.broker.Account().Publish("a", "", wire.AppendHeader(nil, mqttheader.QoS, "2"), nil)
				persistent, _ := r.resume(v, mqtttest.Connect{}, nil, queued(1, qos))
				for _, c := range []*mqtttest.Client{clean, persistent} {
					c.Expect(packet.Publish)
					c.Quiet(10 * time.Minute)
				}
			}
		})
	}
}

func TestPacketOfTheAnnouncedSizeIsAccepted(t *testing.T) {
	inRig(t, broker.Options{MaxPayload: 1000}, Options{}, func(t *testing.T, r *rig) {
		heard := r.listen("a")
		c := mqtttest.New(t, r.pipe(), packet.V5)
		size, _ := c.Connect(mqtttest.Connect{}).Properties.Int(packet.MaximumPacketSize)
		for _, props := range []packet.Properties{nil, mqtttest.Text(packet.CorrelationData, strings.Repeat("\x01", 200))} {
			m := mqtttest.Message{Topic: "a", QoS: 1, Properties: props}
			for len(m.Encode(packet.V5)) < int(size) {
				m.Payload += "x"
			}
			equal(t, "PUBACK", c.Publish(m), packet.Success)
			got := heard()[0]
			equal(t, "the message is within max_payload", len(got.header)+len(got.data) <= 1000, props == nil)
		}
	})
}

func TestNoNATSTextReachesTheClient(t *testing.T) {
	inEachVersion(t, broker.Options{}, Options{}, func(t *testing.T, r *rig, v packet.Version) {
		if _, err := r.broker.Account().Handle("a", func(m *broker.Msg) {
			m.Deny()
			m.Client.Error("text")
		}); err != nil {
			t.Fatal(err)
		}
		c := r.dial(v, mqtttest.Connect{})
		c.Publish(mqtttest.Message{Topic: "a"})
		c.Ping()
		c.Quiet(time.Second)
	})
}
