package mqtt

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/mqtttest"
)

// send publishes at QoS 1 with the identifier as payload, and does not wait.
func send(c *mqtttest.Client, topic string, ids ...uint16) {
	var packets [][]byte
	for _, id := range ids {
		packets = append(packets, mqtttest.Message{Topic: topic, Payload: strconv.Itoa(int(id)), QoS: 1, ID: id}.Encode(c.Version))
	}
	c.Send(packets...)
}

func expectAcks(t *testing.T, c *mqtttest.Client, ids ...uint16) {
	t.Helper()
	for _, id := range ids {
		if p := c.Next(); p.Type != packet.Puback || p.ID != id || p.Reason != packet.Success {
			t.Fatalf("got %+v, want PUBACK %d", p, id)
		}
	}
}

func TestPubackWaitsForAllStreamsAndKeepsOrder(t *testing.T) {
	inEachVersion(t, broker.Options{}, Options{}, func(t *testing.T, r *rig, v packet.Version) {
		one, two := r.stream("ONE", "a"), r.stream("TWO", "a")
		one.set(0, true)
		two.set(0, true)
		c := r.dial(v, mqtttest.Connect{})
		send(c, "a", 1)
		send(c, "unstored", 2)
		c.Ping()
		one.sync()
		c.Quiet(time.Second)
		two.sync()
		expectAcks(t, c, 1, 2)
	})
}

func TestRefusedMessagesAreHeld(t *testing.T) {
	inEachVersion(t, broker.Options{}, Options{}, func(t *testing.T, r *rig, v packet.Version) {
		full, free, heard := r.stream("FULL", "a"), r.stream("FREE", "*"), r.listen("a")
		c := r.dial(v, mqtttest.Connect{})
		full.set(broker.RetryLater, false)
		send(c, "a", 1, 2)
		send(c, "b", 3)
		c.Send(mqtttest.Message{Topic: "a", Payload: "1", QoS: 1, ID: 1, Dup: true}.Encode(v))
		c.Quiet(time.Minute + retryEvery/2)
		c.Ping()
		free.has(t, "1 2 3")
		st := r.Stats()
		equal(t, "held and refused", [2]int{st.Held, int(st.Refused)}, [2]int{2, 2})
		equal(t, "refusing stream", st.LastRefusal.Stream, "FULL")

		full.set(0, false)
		send(c, "a", 4) // before the next round
		expectAcks(t, c, 1, 2, 3, 4)
		send(c, "a", 5)
		full.has(t, "1 2 4 5")
		free.has(t, "1 2 3 4 5")
		equal(t, "messages at the subscriber", len(heard()), 4)
		equal(t, "held", r.Stats().Held, 0)
	})
}

func TestHeldMessagesShareASync(t *testing.T) {
	inRig(t, broker.Options{}, Options{}, func(t *testing.T, r *rig) {
		s, c := r.stream("S", "a"), r.dial(packet.V311, mqtttest.Connect{})
		s.set(broker.RetryLater, false)
		send(c, "a", 1, 2, 3)
		s.set(0, true)
		time.Sleep(retryEvery)
		s.has(t, "1")
		s.sync()
		s.has(t, "1 2 3")
		s.sync()
		expectAcks(t, c, 1, 2, 3)
	})
}

func TestHeldMessagesAreBounded(t *testing.T) {
	inRig(t, broker.Options{MaxPending: 64 << 10, MaxPayload: 32 << 10}, Options{}, func(t *testing.T, r *rig) {
		r.stream("S", "a").set(broker.RetryLater, false)
		c := r.dial(packet.V5, mqtttest.Connect{})
		for id := range uint16(6) {
			c.Send(mqtttest.Message{Topic: "a", Payload: strings.Repeat("x", 16<<10), QoS: 1, ID: id + 1}.Encode(c.Version))
		}
		c.Disconnected(packet.QuotaExceeded)
		synctest.Wait()
		equal(t, "held", r.Stats().Held, 0)
	})
}

func TestRejectedMessageIsAcknowledgedAndCounted(t *testing.T) {
	inEachVersion(t, broker.Options{}, Options{}, func(t *testing.T, r *rig, v packet.Version) {
		r.stream("S", "a").set(broker.Rejected, false)
		c := r.dial(v, mqtttest.Connect{})
		for qos := uint8(1); qos <= 2; qos++ {
			equal(t, "reason", c.Publish(mqtttest.Message{Topic: "a", QoS: qos, ID: 1}), failure(v, packet.ImplementationError))
		}
		equal(t, "drops", r.Stats().Dropped[DropRejected], 2)
		equal(t, "reason when the identifier is used again", c.Publish(mqtttest.Message{Topic: "b", QoS: 2, ID: 1}), packet.Success)
	})
}

func TestUnknownOutcomeClosesWithoutAcknowledgement(t *testing.T) {
	inEachVersion(t, broker.Options{}, Options{}, func(t *testing.T, r *rig, v packet.Version) {
		s := r.stream("S", "a")
		for _, cause := range []broker.Cause{0, broker.OutcomeUnknown} {
			s.set(cause, true)
			c, began, want := r.dial(v, mqtttest.Connect{}), time.Now(), time.Duration(0)
			send(c, "a", 1)
			send(c, "unstored", 2)
			for _, p := range c.Closed() {
				if p.Type != packet.Disconnect || p.Reason != packet.ServerBusy {
					t.Fatalf("got %+v before the close", p)
				}
			}
			if cause == 0 {
				want = DefaultTimeout
			}
			if v != packet.V5 {
				want += closeDelay
			}
			equal(t, "time until the close", time.Since(began), want)
		}
		s.sync()
	})
}

func TestReceiveMaximum(t *testing.T) {
	inEachVersion(t, broker.Options{}, Options{ReceiveMaximum: 2}, func(t *testing.T, r *rig, v packet.Version) {
		s, c := r.stream("S", "a"), r.dial(v, mqtttest.Connect{KeepAlive: 1})
		s.set(0, true)
		send(c, "a", 1, 2, 3)
		c.Quiet(3 * time.Second) // the keep-alive does not count while reading pauses
		s.has(t, "1 2")
		s.sync()
		s.sync()
		expectAcks(t, c, 1, 2, 3)
	})
}

func TestQoS2IsPublishedOnce(t *testing.T) {
	inEachVersion(t, broker.Options{}, Options{}, func(t *testing.T, r *rig, v packet.Version) {
		s, c := r.stream("S", "a"), r.dial(v, mqtttest.Connect{})
		s.set(0, true)
		m := mqtttest.Message{Topic: "a", Payload: "x", QoS: 2, ID: 7}
		c.Send(m.Encode(v))
		m.Dup = true
		c.Send(m.Encode(v))
		c.Quiet(time.Second)
		s.sync()
		c.Answer(packet.Pubrec, 7)
		s.set(0, false)
		c.Publish(m)
		s.has(t, "x")
		c.Publish(m)
		s.has(t, "x x")
	})
}

// Two streams fill up, recover and sync at random, while a client publishes to one or both.
func TestAcknowledgedMessagesAreInEachStreamOnceAndInOrder(t *testing.T) {
	for seed := range uint64(10) {
		inRig(t, broker.Options{}, Options{Timeout: time.Hour}, func(t *testing.T, r *rig) {
			rnd := rand.New(rand.NewPCG(seed, 0))
			streams := []*fakeStream{r.stream("A", "a.*"), r.stream("B", "*.b")}
			c := r.dial(packet.V5, mqtttest.Connect{})
			var want [2][]string
			var sent, acked uint16
			checkAcks := func(wait time.Duration) {
				for p, ok := c.Poll(wait); ok; p, ok = c.Poll(wait) {
					acked++
					equal(t, "acknowledged identifier", p.ID, acked)
					for i, s := range streams {
						id := strconv.Itoa(int(p.ID))
						s.mu.Lock()
						durable := slices.Contains(s.stored[:len(s.stored)-len(s.parts)], id)
						s.mu.Unlock()
						equal(t, fmt.Sprintf("seed %d: stream %d has synced message %s", seed, i, id), durable, slices.Contains(want[i], id))
					}
				}
			}
			for range 100 {
				switch s := streams[rnd.IntN(2)]; rnd.IntN(4) {
				case 0:
					s.set(broker.RetryLater*broker.Cause(rnd.IntN(2)), true)
				case 1:
					s.sync()
				default:
					sent++
					topic := []string{"a/x", "x/b", "a/b"}[rnd.IntN(3)]
					for i, captures := range []bool{topic[0] == 'a', topic[2] == 'b'} {
						if captures {
							want[i] = append(want[i], strconv.Itoa(int(sent)))
						}
					}
					// Reading may pause, and a pipe has no buffer. So sync until the server takes the packet.
					taken := make(chan struct{})
					go func() { send(c, topic, sent); close(taken) }()
					for synctest.Wait(); !isClosed(taken); synctest.Wait() {
						streams[0].sync()
						streams[1].sync()
					}
				}
				checkAcks(retryEvery / 7)
			}
			for _, s := range streams {
				s.set(0, true)
			}
			for round := 0; acked < sent && round < 100; round++ {
				streams[0].sync()
				streams[1].sync()
				checkAcks(retryEvery)
			}
			equal(t, "acknowledged messages", acked, sent)
			for i, s := range streams {
				s.has(t, strings.Join(want[i], " "))
			}
		})
	}
}

func isClosed(ch chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// The first attempt may have been lost, so the sessions' queue gets each repeat. Subscribers get none.
func TestRepeatedWriteReachesQueue(t *testing.T) {
	inRig(t, broker.Options{}, Options{}, func(t *testing.T, r *rig) {
		queue, seen := r.stream("queue", "a"), r.listen("a")
		leaf := r.broker.Account().NewLeaf(broker.LeafOptions{})
		defer leaf.Close()
		b := leaf.Batch()
		for _, m := range []struct{ data, producer string }{{"identified", "p"}, {"anonymous", ""}} {
			w := broker.Write{Producer: broker.Producer{Name: m.producer}, Again: true}
			b.Write(&broker.LeafMsg{Subject: []byte("a"), Data: []byte(m.data)}, w, func(*broker.Lack) {})
		}
		b.Flush()
		queue.has(t, "identified anonymous")
		equal(t, "the messages of a subscriber", len(seen()), 0)
	})
}

// A retry leaves out the groups whose copy a client or a leaf has taken.
func TestHeldMessageReachesOneMember(t *testing.T) {
	inRig(t, broker.Options{}, Options{}, func(t *testing.T, r *rig) {
		acc, attempts := r.broker.Account(), make(chan string, 9)
		queue := acc.NewHandlerSet(func(m *broker.Msg) {
			groups, _ := m.Groups()
			attempts <- strings.Join(groups, " ")
			if part, _ := m.JoinInternal("queue"); len(attempts) < 3 {
				part.Fail(broker.RetryLater, "the disk is full")
			} else {
				part.Stored()
			}
		})
		member := r.dial(packet.V5, mqtttest.Connect{ClientID: "member"})
		member.Subscribe("$share/client/a", 2)
		leaf := acc.NewLeaf(broker.LeafOptions{Send: func(*broker.LeafMsg) {}})
		defer leaf.Close()
		_, err := leaf.SubscribeInterest(broker.Interest{Subject: "a", Queue: "$share.leaf.a"})
		equal(t, "the leaf's error", err, nil)
		for _, group := range []string{"client", "leaf", "away"} {
			_, err := queue.Handle("a", broker.SetMember{Queue: "$share." + group + ".a"})
			equal(t, "the queue's error", err, nil)
		}
		c := r.dial(packet.V5, mqtttest.Connect{})
		send(c, "a", 1)
		expectAcks(t, c, 1)
		for range 3 {
			equal(t, "the groups for which the queue gets the message", <-attempts, "$share.away.a")
		}
		equal(t, "what the client gets", member.Receive().Payload, "1")
		member.Quiet(time.Second)
	})
}

func TestWriteBeyondTheLink(t *testing.T) {
	inEachVersion(t, broker.Options{}, Options{}, func(t *testing.T, r *rig, v packet.Version) {
		type attempt struct {
			*broker.Part
			broker.Write
		}
		attempts := make(chan attempt, 9)
		sub, err := r.broker.Account().HandleWrites("a", func(m *broker.Msg) {
			part, _ := m.Join("hub")
			attempts <- attempt{part, part.Remote()}
		})
		if err != nil {
			t.Fatal(err)
		}
		c := r.dial(v, mqtttest.Connect{})
		publish := func(id uint16) attempt {
			c.Send(mqtttest.Message{Topic: "a", QoS: 2, ID: id}.Encode(v))
			return <-attempts
		}
		publish(1).Fail(broker.Forbidden, "no right")
		equal(t, "the reason without the right", c.Answer(packet.Pubrec, 1).Reason, failure(v, packet.NotAuthorized))
		equal(t, "denied messages", r.Stats().Dropped[DropDenied], 1)

		first := publish(2)
		c.Quiet(time.Minute) // js_api_timeout does not apply
		first.MarkSent()
		first.Fail(broker.Unavailable, "away")
		if v == packet.V5 {
			equal(t, "the reason while the hub is away", c.Answer(packet.Pubrec, 2).Reason, packet.UnspecifiedError)
			return
		}
		second := <-attempts
		equal(t, "the retry", second.Write, broker.Write{Producer: first.Write.Producer, Again: true})
		equal(t, "the message has a producer", first.Write.Producer.Name != "" && !first.Again, true)
		sub.Close()
		second.Fail(broker.Unavailable, "away")
		c.Quiet(time.Minute)
	})
}
