package mqtt

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/mqtttest"
)

func TestStoppingServerLeavesMessagesToTheirClients(t *testing.T) {
	inRig(t, broker.Options{}, Options{}, func(t *testing.T, r *rig) {
		s, c := r.stream("S", "a"), r.dial(packet.V311, mqtttest.Connect{})
		s.set(0, true)
		send(c, "a", 1)
		synctest.Wait()
		r.StopAccepting(t.Context())
		send(c, "a", 2)
		s.sync()
		expectAcks(t, c, 1)
		c.Quiet(time.Second)
	})
}

func TestReloadLimitsOpenConnections(t *testing.T) {
	inRig(t, broker.Options{}, Options{}, func(t *testing.T, r *rig) {
		c, panel := r.dial(packet.V5, mqtttest.Connect{}), r.dial(packet.V5, mqtttest.Connect{ClientID: "panel"})
		panel.Subscribe("a", 1)
		r.Reload(Options{RejectQoS2: true, MaxAckPending: 1})
		for range 2 {
			c.Publish(mqtttest.Message{Topic: "a", QoS: 1})
		}
		panel.Expect(packet.Publish)
		panel.Quiet(time.Second)
		c.Send(exactlyOnce(9, ""))
		c.Disconnected(packet.QoSNotSupported)
	})
}

func TestNoStallSkipsNoPromisedMessage(t *testing.T) {
	inRig(t, broker.Options{NoStall: true, MaxPayload: 16 << 10, MaxPending: 64 << 10}, Options{}, func(t *testing.T, r *rig) {
		slow := r.pipe()
		defer slow.Close()
		go func() { // it never reads, and the server closes the pipe
			_, _ = slow.Write(append(mqtttest.Connect{ClientID: "slow"}.Encode(packet.V311), mqtttest.Subscribe(packet.V311, 1, nil, mqtttest.Filter{Filter: "a", Options: 1})...))
		}()
		c := r.dial(packet.V311, mqtttest.Connect{})
		synctest.Wait()
		for range 100 {
			c.Publish(mqtttest.Message{Topic: "a", QoS: 1, Payload: strings.Repeat("x", 8<<10)})
		}
		time.Sleep(time.Second)
		equal(t, "the losses are counted", r.Stats().Dropped[DropDiscarded] > 0, true)
	})
}

func TestHeldMessageAwaitsTheNextStream(t *testing.T) {
	inRig(t, broker.Options{}, Options{}, func(t *testing.T, r *rig) {
		capture := func(name string, settle func(*broker.Part)) (remove func()) {
			subs, err := r.broker.Account().Rehandle(nil, []string{"a"}, func(m *broker.Msg) {
				if part, store := m.Join(name); store {
					settle(part)
				}
			})
			if err != nil {
				t.Fatal(err)
			}
			return func() { subs[0].Close() }
		}
		c := r.dial(packet.V311, mqtttest.Connect{})
		orphan := func(id uint16) {
			remove := capture("FULL", func(p *broker.Part) { p.Fail(broker.RetryLater, "full") })
			send(c, "a", id)
			c.Quiet(2 * time.Second)
			remove()
			c.Quiet(successorWait / 2)
		}
		orphan(1)
		remove := capture("LARGER", (*broker.Part).Stored)
		expectAcks(t, c, 1)
		equal(t, "losses with a successor", r.Stats().Dropped[DropDiscarded], 0)
		remove()
		orphan(2)
		time.Sleep(successorWait)
		expectAcks(t, c, 2)
		equal(t, "losses without one", r.Stats().Dropped[DropDiscarded], 1)
	})
}
