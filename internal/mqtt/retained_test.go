package mqtt_test

import (
	"encoding/binary"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
	. "petiole/internal/testkit/mqtttest"
	"petiole/internal/testkit/simfs"
	"petiole/storage"
)

// inWorld runs a test of MQTT 5 in a bubble.
func inWorld(t *testing.T, test func(w *world)) {
	synctest.Test(t, func(t *testing.T) {
		test(&world{T: t, v: packet.V5, node: startNode(t, mqtt.Options{Version: "petiole version 1.2.3"})})
	})
}

// retainedState describes the stream of retained messages after the lazy proposals.
func (w *world) retainedState() storage.State {
	time.Sleep(time.Second)
	if s, ok := w.node.engine.Stream(api.MQTTRetained); ok {
		return s.State()
	}
	return storage.State{}
}

func TestRetainedMessagesSurviveRestart(t *testing.T) {
	inWorld(t, func(w *world) {
		w.publish(kept("a", "1", 0), kept("b", "2", 2), kept("c", "3", 1), kept("c", "", 1))
		w.node.stop()
		w.node.start()
		w.receives(w.subscriber("#", 2), kept("a", "1", 0), kept("b", "2", 2))
	})
}

func TestAcknowledgementWaitsUntilTheMessageIsRetained(t *testing.T) {
	inWorld(t, func(w *world) {
		w.publish(kept("a", "1", 1))
		c := w.client()
		proceed := make(chan struct{})
		w.node.disk.SetHook(func(op simfs.Op, _ string) error {
			if op == simfs.OpWrite { // during other operations the log holds locks, which would stop the bubble
				<-proceed
			}
			return nil
		})
		// The second message equals the first, which is not durable yet. The third equals the stored one.
		var burst [][]byte
		for _, payload := range []string{"2", "2", "1"} {
			burst = append(burst, Message{Topic: "a", Payload: payload, QoS: 1, Retain: true, ID: c.NewID()}.Encode(w.v))
		}
		c.Send(burst...)
		synctest.Wait()
		_, early := c.Poll(0)
		close(proceed)
		w.equal("an acknowledgement before the write", early, false)
		c.Answer(packet.Puback, 3)
		w.receives(w.subscriber("a", 1), kept("a", "1", 1))
	})
}

func TestRetainingWritesOnlyChanges(t *testing.T) {
	inWorld(t, func(w *world) {
		w.publish(kept("never", "", 1))
		_, created := w.node.engine.Stream(api.MQTTRetained)
		w.equal("the stream's existence", created, false)
		w.publish(kept("a", "1", 1), kept("a", "1", 1), kept("a", "1", 1), kept("never", "", 1))
		w.equal("the last sequence", w.retainedState().Last, uint64(1))

		// A message that expires must be written again, and leaves the stream at its time.
		brief := Message{Topic: "a", Payload: "1", QoS: 1, Retain: true, Properties: Int(packet.MessageExpiry, 10)}
		w.publish(brief)
		time.Sleep(8 * time.Second)
		w.publish(brief)
		time.Sleep(8 * time.Second)
		w.equal("the number of messages", w.retainedState().Msgs, uint64(1))
		time.Sleep(8 * time.Second)
		w.equal("the number of messages", w.retainedState().Msgs, uint64(0))
	})
}

func TestFullRetainedStoreRefusesOnlyNewTopics(t *testing.T) {
	inWorld(t, func(w *world) {
		w.node.engine.SetMaxRetained(4000)
		c, n := w.client(), 0
		for ; c.Publish(kept(fmt.Sprint("t/", n), "p", 1)) == packet.Success && n < 1000; n++ {
		}
		live := w.subscriber("late", 0)
		w.equal("the reason for a new topic", c.Publish(kept("late", "long enough", 1)), packet.ImplementationError)
		w.receives(live, Message{Topic: "late", Payload: "long enough"})
		longer := kept("t/0", strings.Repeat("x", 200), 1)
		w.equal("the reason for a longer value", c.Publish(longer), packet.Success)
		w.equal("the reason for a huge value", c.Publish(kept("t/0", strings.Repeat("x", 1000), 1)), packet.ImplementationError)
		w.receives(w.subscriber("t/0", 1), longer)
		w.equal("the number of messages", w.retainedState().Msgs, uint64(n))

		w.node.engine.SetMaxRetained(8000)
		w.equal("the reason with a higher limit", c.Publish(kept("late", "p", 1)), packet.Success)
	})
}

// A slow subscriber reads several pages while the topics change. It must end with each latest value.
func TestRetainedPagesPrecedeLiveMessages(t *testing.T) {
	inWorld(t, inBothSessions(func(w *world, connect connector) {
		const topics = 600
		var all []Message
		for i := range topics {
			all = append(all, kept(fmt.Sprint("t/", i), "old", uint8(min(i%200, 1))))
		}
		pub := w.client()
		for _, m := range all {
			m.ID = pub.NewID()
			pub.Send(m.Encode(w.v))
		}
		pub.Ping()
		c := w.subscribe(connect(Int(packet.ReceiveMaximum, 2)), "t/#", 1)
		seen := map[string]string{}
		take := func(m Message) { seen[m.Topic] += m.Payload + " " }
		take(c.Receive())
		w.publish(kept("t/0", "new", 1), kept("t/10", "new", 1), kept("t/599", "new", 1), kept("t/598", "", 1), kept("t/more", "new", 1))
		for p, ok := c.Poll(moment); ok; p, ok = c.Poll(moment) {
			c.Acknowledge(p.Message)
			take(p.Message)
		}
		w.equal("the number of topics", len(seen), topics+1)
		for topic, want := range map[string]string{"t/0": "old new ", "t/10": "old new ", "t/300": "old ", "t/598": " ", "t/599": "new ", "t/more": "new "} {
			w.equal("the values of "+topic, seen[topic], want)
		}
	}))
}

// fullStore has no room for retained messages.
type fullStore struct{ mqtt.RetainedStore }

func (fullStore) Retain(_ string, _ *mqttsession.Message, part *broker.Part) {
	part.Fail(broker.RetryLater, "the disk is full")
}

func TestSubscriptionGetsHeldRetainedMessage(t *testing.T) {
	inWorld(t, func(w *world) {
		w.publish(kept("t", "old", 1))
		w.node.server.UseRetained(fullStore{w.node.engine})
		sender := w.client()
		sender.Send(Message{Topic: "t", Payload: "new", QoS: 1, Retain: true, ID: sender.NewID()}.Encode(w.v))
		synctest.Wait()
		clean, persistent := w.subscriber("t", 1), w.dial(lasting("c"), false)
		persistent.SubscribeAll(nil, Filter{Filter: "#", Options: 1})
		w.node.server.UseRetained(w.node.engine)
		sender.Answer(packet.Puback, 1)
		w.receives(clean, kept("t", "old", 1), kept("t", "new", 0))
		w.receives(persistent, kept("t", "old", 1), kept("t", "new", 0))
		w.receives(w.subscriber("t", 1), kept("t", "new", 1))
	})
}

// pausedStore holds back each page of a pass until proceed is closed: after reading it, or before.
type pausedStore struct {
	mqtt.RetainedStore
	proceed chan struct{}
	before  bool
}

func (s pausedStore) ReadRetained(account string, q mqttsession.RetainedQuery) (mqttsession.RetainedPage, error) {
	if q.Max > 0 {
		defer func() { <-s.proceed }()
		if s.before {
			<-s.proceed
		}
	}
	return s.RetainedStore.ReadRetained(account, q)
}

func TestMessageRetainedDuringReadIsNotMissed(t *testing.T) {
	inWorld(t, func(w *world) {
		store := pausedStore{w.node.engine, make(chan struct{}), false}
		w.node.server.UseRetained(store)
		w.publish(kept("t", "old", 1))
		c := w.subscriber("t", 1)
		w.publish(kept("t", "new", 1))
		close(store.proceed)
		w.receives(c, kept("t", "old", 1), Message{Topic: "t", Payload: "new", QoS: 1})
	})
}

func TestMessageRetainedAfterSubackArrivesOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		store := pausedStore{w.node.engine, make(chan struct{}), true}
		w.node.server.UseRetained(store)
		w.publish(kept("t/1", "old", 1))
		c := w.subscriber("t/+", 1)
		w.publish(kept("t/2", "new", 1))
		close(store.proceed)
		w.receives(c, kept("t/1", "old", 1), Message{Topic: "t/2", Payload: "new", QoS: 1})
	})
}

// The client leaves during the pass of its first filter, before that of the second has begun.
func TestResumedPassLeavesNewMessagesToQueue(t *testing.T) {
	inWorld(t, func(w *world) {
		w.publish(kept("a/1", "a1", 1), kept("a/2", "a2", 1), kept("b/1", "b1", 1), kept("b/2", "stale", 1), kept("b/3", "stale", 1))
		c := w.dial(lasting("c", Int(packet.ReceiveMaximum, 1)), false)
		c.SubscribeAll(nil, Filter{Filter: "a/#", Options: 1}, Filter{Filter: "b/#", Options: 1})
		c.Expect(packet.Publish)
		drop(c)
		w.publish(kept("a/3", "a3", 1), kept("b/2", "b2", 2), kept("b/3", "b3", 0))
		w.node.stop()
		w.node.start()
		w.equal("the messages", takeAll(w.dial(lasting("c"), true)), []string{"a1", "a2", "a3", "b1", "b2", "b3"})
	})
}

// BenchmarkRetained reports the time and the memory for each retained topic, at two sizes. It stores
// the topics, reads all with one filter, and reads a hundredth of them with one filter each.
func BenchmarkRetained(b *testing.B) {
	for _, topics := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint(topics), func(b *testing.B) {
			for b.Loop() {
				n := startNode(b, mqtt.Options{})
				c := Dial(b, n.pipe(), packet.V311, Connect{})
				timed := func(unit string, each int, work func()) {
					start := time.Now()
					work()
					b.ReportMetric(float64(time.Since(start).Microseconds())/float64(each), unit)
				}
				timed("µs/store", topics, func() {
					for i := range topics {
						c.Publish(kept(fmt.Sprintf("site/%d/state", i), "running", 0))
					}
					c.Publish(kept("last", "p", 1))
				})
				timed("µs/read", topics, func() {
					c.Subscribe("site/#", 0)
					for range topics {
						c.Receive()
					}
				})
				timed("µs/subscription", topics/100, func() {
					for i := 0; i < topics; i += 100 {
						c.Subscribe(fmt.Sprintf("site/%d/#", i), 0)
						c.Receive()
					}
				})
				var memory runtime.MemStats
				runtime.GC()
				runtime.ReadMemStats(&memory)
				b.ReportMetric(float64(memory.HeapAlloc)/float64(topics), "B/topic")
			}
		})
	}
}

func TestRetainedMessagesObeyPermissions(t *testing.T) {
	inWorld(t, inBothSessions(func(w *world, connect connector) {
		admin := w.dial(Connect{Username: "admin", Password: "admin"}, false)
		admin.Publish(kept("denied", "secret", 1))
		w.client().Publish(kept("denied", "forged", 1))
		w.receives(w.subscribe(connect(), "#", 1))
		w.receives(w.subscribe(admin, "#", 1), kept("denied", "secret", 1))
	}))
}

func TestNATSPublisherRetainsWithoutGivingOrders(t *testing.T) {
	inWorld(t, func(w *world) {
		w.publish(kept("a", "1", 1))
		header := wire.AppendHeader(nil, mqttheader.Retain, "1", "Nats-Rollup", "all", "Nats-Msg-Id", "same", "Nats-TTL", "1", "Unit", "bar")
		for _, subject := range []string{"b", "c", "no/topic", "$KV.b.k"} {
			w.node.broker.Account().PublishChecked(&wire.Event{Subject: []byte(subject), Header: header, Data: []byte("2")})
		}
		time.Sleep(time.Minute)
		w.equal("the number of messages", w.retainedState().Msgs, uint64(3))
		unit := func(topic string) Message {
			return Message{Topic: topic, Payload: "2", Retain: true, Properties: User("Unit", "bar")}
		}
		w.receives(w.subscriber("#", 1), kept("a", "1", 1), unit("b"), unit("c"))
	})
}

func TestSparkplugBirthsAreRetainedAsCertificates(t *testing.T) {
	inWorld(t, func(w *world) {
		const prefix, node, device = "$sparkplug/certificates/", "spBv1.0/hall 1/NBIRTH/press", "spBv1.0/hall 1/DBIRTH/press/valve"
		early := w.subscriber(prefix+"#", 0)
		for _, topic := range []string{node, device, "spBv1.0/g/NDATA/n", "spBv1.0/g/NBIRTH", "spBv1.0/g/NBIRTH/n/d", "spBv1.0/g/DBIRTH/n", "spBv1.0"} {
			w.publish(Message{Topic: topic, Payload: "birth"})
		}
		w.equal("the reason for a forgery", w.client().Publish(kept(prefix+node, "forged", 1)), packet.NotAuthorized)
		w.receives(early, Message{Topic: prefix + node, Payload: "birth"}, Message{Topic: prefix + device, Payload: "birth"})
		w.receives(w.subscriber(prefix+"#", 0), kept(prefix+node, "birth", 0), kept(prefix+device, "birth", 0))
		w.receives(w.subscriber("#", 0))
		w.equal("the reason for a clearing", w.client().Publish(kept(prefix+node, "", 1)), packet.Success)
		w.receives(w.subscriber(prefix+"#", 0), kept(prefix+device, "birth", 0))
	})
}

func TestSparkplugDeathGetsTheTimeOfItsPublication(t *testing.T) {
	inWorld(t, func(w *world) {
		const death, metric = "spBv1.0/g/NDEATH/n", "\x12\x0B\x0A\x05bdSeq\x18\x01\x58\x07" + "\x31eight by" + "\x3Dfour"
		watcher := w.subscriber("#", 0)
		for _, c := range []struct {
			topic, payload string
			stamped        bool
		}{
			{death, "\x08\x01" + metric, true},
			{death, metric, true},
			{death, metric[:5], false},
			{death, metric[:len(metric)-1], false},
			{death, "\x12\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\x01", false},
			{death, `{"online":false}`, false},
			{death, "", false},
			{"spBv1.0/STATE/host", metric, false},
		} {
			client := w.dial(Connect{Will: &Message{Topic: c.topic, Payload: c.payload}}, false)
			time.Sleep(time.Second)
			if c.stamped {
				c.payload = string(binary.AppendUvarint([]byte{8}, uint64(time.Now().UnixMilli()))) + metric
			}
			drop(client)
			w.receives(watcher, Message{Topic: c.topic, Payload: c.payload})
		}
	})
}

func TestBrokerStatusIsSentAtOnceAndWhenItChanges(t *testing.T) {
	inWorld(t, func(w *world) {
		const count, version = "$SYS/broker/clients/connected", "$SYS/broker/version"
		c := w.subscriber(count, 1)
		w.receives(c, kept(count, "1", 0))
		w.receives(w.subscribe(c, version, 0), kept(version, "petiole version 1.2.3", 0))
		c.Unsubscribe(version)
		all, system := w.subscriber("#", 0), w.subscriber("$SYS/#", NoRetained)
		w.node.broker.Account().Publish("$SYS.broker.clients.connected", "", nil, []byte("forged"))
		w.node.broker.Account().Publish("$SYS.ACCOUNT.A.CONNECT", "", nil, []byte("secret"))
		w.receives(system)
		w.equal("the first update", system.Receive(), Message{Topic: version, Payload: "petiole version 1.2.3"})
		w.equal("the uptime", system.Receive().Payload, "10 seconds")
		w.receives(c, Message{Topic: count, Payload: "3"})
		c.Quiet(time.Minute)
		w.receives(all)
	})
}

func TestRetainedValueDoesNotOvertakeOlderOnes(t *testing.T) {
	inWorld(t, inBothSessions(func(w *world, connect connector) {
		const topic = "t"
		publisher := w.client()
		publisher.Publish(kept(topic+"/still", "still", 1))
		c := w.subscribe(connect(Int(packet.ReceiveMaximum, 1)), topic+"/+", 1)
		w.equal("the first pass", takeAll(c), []string{"still"})
		for _, value := range []string{"1", "2", "3"} {
			publisher.Publish(kept(topic+"/count", value, 1))
		}
		c.Subscribe(topic+"/+", 1)
		time.Sleep(time.Second)
		var got []string
		for range 4 {
			got = append(got, c.Receive().Payload)
		}
		w.equal("the messages", got, []string{"1", "still", "2", "3"})
		c.Quiet(time.Second)
	}))
}

type leaderlessStore struct{ mqtt.RetainedStore }

func (leaderlessStore) ReadRetained(string, mqttsession.RetainedQuery) (mqttsession.RetainedPage, error) {
	return mqttsession.RetainedPage{}, mqttsession.ErrUnavailable
}

func TestFailedPassIsRepeated(t *testing.T) {
	inWorld(t, func(w *world) {
		w.publish(kept("cmd", "close", 1))
		w.node.server.UseRetained(leaderlessStore{w.node.engine})
		clean, persistent := w.subscriber("cmd", 1), w.subscribe(w.dial(lasting("stays"), false), "cmd", 1)
		w.subscribe(w.dial(lasting("sleeps"), false), "cmd", 1).Disconnect()
		time.Sleep(time.Minute)
		w.node.server.UseRetained(w.node.engine)
		time.Sleep(time.Minute)
		for _, c := range []*Client{clean, persistent, w.dial(lasting("sleeps"), true)} {
			w.receives(c, kept("cmd", "close", 1))
		}
	})
}
