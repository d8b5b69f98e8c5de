package mqtt_test

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/internal/mqtt/packet"
	. "petiole/internal/testkit/mqtttest"
)

// connector connects a client with a new session; see inBothSessions.
type connector = func(...packet.Properties) *Client

var publishRules = []rule{
	{
		"each QoS gets its acknowledgements, after which the identifier is free",
		"2.3.1-5 2.3.1-6 3.3.1-3 3.3.4-1 4.3.1-1 4.3.2-2 4.3.3-2",
		"2.2.1-2 2.2.1-5 3.3.1-3 3.3.4-1 3.4.2-1 3.5.2-1 3.6.2-1 3.7.2-1 4.3.1-1 4.3.2-2 4.3.2-4 4.3.2-5 4.3.3-2 4.3.3-4 4.3.3-8 4.3.3-11 4.3.3-12",
		inBothSessions(func(w *world, connect connector) {
			sub, pub := w.subscribe(connect(), "t", 2), connect()
			for qos := range uint8(3) {
				for _, dup := range []bool{false, qos > 0} {
					w.equal("the reason", pub.Publish(Message{Topic: "t", Payload: "p", QoS: qos, ID: 0xABCD, Dup: dup}), packet.Success)
					w.receives(sub, Message{Topic: "t", Payload: "p", QoS: qos})
				}
			}
			w.receives(pub)
		}),
	},
	{"until PUBREL, a repeat gets PUBREC and is not forwarded", "4.3.3-2", "4.3.3-10 4.3.3-13", inBothSessions(func(w *world, connect connector) {
		sub, pub := w.subscribe(connect(), "t", 0), connect()
		m := Message{Topic: "t", QoS: 2, ID: 7, Properties: Int(packet.MessageExpiry, 2)}
		pub.Send(m.Encode(w.v))
		m.Dup = true
		pub.Send(m.Encode(w.v))
		pub.Answer(packet.Pubrec, 7)
		pub.Answer(packet.Pubrec, 7)
		time.Sleep(3 * time.Second)
		w.equal("the reason", pub.Publish(m), packet.Success)
		sub.Receive()
		w.receives(sub)
	})},
	{"a forbidden message is acknowledged, and frees its identifier", "3.3.5-2", "4.3.3-9", inBothSessions(func(w *world, connect connector) {
		sub, pub := w.subscriber("#", 0), connect()
		for qos := range uint8(2) {
			w.equal("the reason", pub.Publish(Message{Topic: "denied", QoS: qos + 1, ID: 7}), pick(w, packet.Success, packet.NotAuthorized))
		}
		pub.Publish(Message{Topic: "t", QoS: 2, ID: 7})
		w.receives(sub, Message{Topic: "t"})
	})},
	{"QoS 3, and DUP at QoS 0, are malformed", "3.3.1-2 3.3.1-4", "3.3.1-2 3.3.1-4", func(w *world) {
		w.closesFor(malformed, Message{Topic: "t", QoS: 3, ID: 1}.Encode(w.v), Message{Topic: "t", Dup: true}.Encode(w.v))
	}},
	{"a topic name is not empty and has no wildcard", "3.3.2-2 4.7.1-1 4.7.3-1", "3.3.2-2 3.3.2-14 4.7.0-1 4.7.3-1", func(w *world) {
		w.closesFor(packet.TopicNameInvalid, Message{Topic: "a/+"}.Encode(w.v), Message{Topic: "a#"}.Encode(w.v))
		w.closesFor(breach, Message{}.Encode(w.v))
		if w.v == packet.V5 {
			w.closesFor(breach, Message{Topic: "t", Properties: Text(packet.ResponseTopic, "a/#")}.Encode(w.v))
		}
	}},
	{
		"messages keep their order, and those in flight have different identifiers",
		"2.3.1-4 4.6.0-5 4.6.0-6", "2.2.1-4 4.3.2-1 4.3.3-1 4.6.0-5 4.6.0-6",
		inBothSessions(func(w *world, connect connector) {
			sub, pub := w.subscribe(connect(), "t", 2), connect()
			inFlight := map[uint16]bool{}
			for qos := range uint8(3) {
				var burst []byte
				for _, m := range numbered(10, qos) {
					m.ID = pub.NewID()
					burst = append(burst, m.Encode(w.v)...)
				}
				pub.Send(burst)
				for i := range 10 {
					m := sub.Expect(packet.Publish)
					w.equal("the payload", m.Payload, strconv.Itoa(i))
					w.equal("the use of the identifier", inFlight[m.ID], false)
					inFlight[m.ID] = qos > 0
					if qos > 0 {
						id := pub.Next().ID
						w.equal("the order of the acknowledgements", int(id), int(qos)*10+i+1)
					}
				}
			}
		}),
	},
	{"Receive Maximum holds back messages, and nothing else", "", "3.3.4-9 3.3.4-10 4.9.0-1 4.9.0-2 4.9.0-3", inBothSessions(func(w *world, connect connector) {
		c := w.subscribe(connect(Int(packet.ReceiveMaximum, 2)), "t", 2)
		w.publish(numbered(4, 2)...)
		first, second := c.Expect(packet.Publish), c.Expect(packet.Publish)
		c.Send(Ack(packet.Pubrec, first.ID, 0))
		c.Answer(packet.Pubrel, first.ID)
		c.Ping()
		c.Publish(Message{Topic: "other", QoS: 2})
		w.subscribe(c, "other", 0)
		c.Quiet(moment)
		c.Send(Ack(packet.Pubcomp, first.ID, 0))
		w.equal("the payload", c.Expect(packet.Publish).Payload, "2")
		c.Quiet(moment)
		c.Send(Ack(packet.Pubrec, second.ID, packet.QuotaExceeded))
		w.receives(c, numbered(4, 2)[3])
	})},
	{"a message that is too large for a client is skipped", "", "3.1.2-24 3.1.2-25", inBothSessions(func(w *world, connect connector) {
		const limit = 100
		c := w.subscribe(connect(Int(packet.MaximumPacketSize, limit), Int(packet.ReceiveMaximum, 1)), "t", 2)
		for qos := range uint8(3) {
			fits := Message{Topic: "t", QoS: qos}
			fits.Payload = strings.Repeat("x", limit-len(fits.Encode(w.v)))
			w.publish(Message{Topic: "t", QoS: qos, Payload: fits.Payload + "x"}, fits)
			w.receives(c, fits)
		}
	})},
	{"properties reach subscribers unchanged", "", "3.3.2-4 3.3.2-15 3.3.2-16 3.3.2-17 3.3.2-18 3.3.2-20", inBothSessions(func(w *world, connect connector) {
		sub := w.subscribe(connect(), "t", 1)
		for i, props := range []packet.Properties{
			User("b", "1", "a b", " 2 ", "b", "", "", "é:", "Nats-Rollup", "all", "Nmqtt-Pub", "2", "b", "1", "c", "%41").
				AppendInt(packet.PayloadFormat, 1).AppendString(packet.ContentType, " text/plain; a=%20 ").
				AppendString(packet.ResponseTopic, "/re ply/a.b/*").AppendString(packet.CorrelationData, "\x00\xFF\r\n "),
			Int(packet.PayloadFormat, 0).AppendString(packet.ContentType, "").AppendString(packet.CorrelationData, ""),
		} {
			for qos := range uint8(2) {
				m := Message{Topic: "t", Payload: strconv.Itoa(i), QoS: qos, Properties: props}
				w.publish(m)
				w.receives(sub, m)
			}
			retained := Message{Topic: "kept", Payload: "p", QoS: 1, Retain: true, Properties: props}
			w.publish(retained)
			w.receives(w.subscribe(connect(), "kept", 1), retained)
		}
	})},
	{"a message that waits loses lifetime, until its delivery has begun", "", "3.3.2-5 3.3.2-6 4.3.3-7", inBothSessions(func(w *world, connect connector) {
		c := w.subscribe(connect(Int(packet.ReceiveMaximum, 1)), "t", 2)
		living := func(seconds uint32) Message {
			return Message{Topic: "t", Payload: "p", QoS: 2, Properties: Int(packet.MessageExpiry, seconds)}
		}
		w.publish(living(2), living(2), living(100))
		begun := c.Expect(packet.Publish)
		time.Sleep(3 * time.Second)
		c.Acknowledge(begun.Message)
		w.receives(c, living(97))
	})},
	{"a QoS 2 message in flight is completed even if it expires", "", "4.3.3-7", func(w *world) {
		c := w.subscribe(w.dial(lasting("c"), false), "t", 2)
		w.publish(Message{Topic: "t", QoS: 2, Properties: Int(packet.MessageExpiry, 2)})
		id := c.Expect(packet.Publish).ID
		drop(c)
		time.Sleep(3 * time.Second)
		again := w.dial(lasting("c"), true).Next()
		w.equal("the repeat", []any{again.Type, again.ID}, []any{packet.Publish, id})
	}},
	{"topic aliases belong to one connection and one direction", "", "3.1.2-26 3.1.2-27 3.2.2-17 3.3.2-7 3.3.2-8 3.3.2-9 3.3.2-11 3.3.2-12", func(w *world) {
		sub, c := w.subscriber("+", 0), w.open()
		most, _ := c.Connect(lasting("c")).Properties.Int(packet.TopicAliasMaximum)
		aliased := func(topic string, alias uint32) []byte {
			return Message{Topic: topic, Properties: Int(packet.TopicAlias, alias)}.Encode(w.v)
		}
		c.Send(aliased("a", 1), aliased("b", most), aliased("", 1), aliased("c", 1), aliased("", most), aliased("", 1))
		for _, topic := range "abacbc" {
			w.equal("the message", sub.Receive(), Message{Topic: string(topic)})
		}
		w.closesFor(packet.TopicAliasInvalid, aliased("a", 0), aliased("a", most+1))
		c = w.dial(lasting("c"), true)
		c.Send(aliased("", 1))
		c.Disconnected(breach)
	}},
}

func kept(topic, payload string, qos uint8) Message {
	return Message{Topic: topic, Payload: payload, QoS: qos, Retain: true}
}

var retainRules = []rule{
	{
		"a new subscription gets the last retained message, at the lower QoS",
		"3.1.2-7 3.3.1-5 3.3.1-6 3.3.1-7 3.3.1-8 3.3.1-12", "3.3.1-5 3.3.1-8 3.3.1-9",
		inBothSessions(func(w *world, connect connector) {
			for _, qos := range []uint8{2, 0, 1} {
				payload := strconv.Itoa(int(qos))
				w.publish(kept("a/b", "old", 1), kept("a/b", payload, qos), Message{Topic: "a/b", Payload: "live"}, Message{Topic: "a/b"})
				for granted, filter := range []string{"a/b", "+/+", "a/b/#"} {
					c := w.subscribe(connect(), filter, packet.Options(granted))
					w.receives(c, kept("a/b", payload, min(qos, uint8(granted))))
					c.Disconnect()
				}
			}
			w.receives(w.subscribe(connect(), "a", 0))
		}),
	},
	{"an empty retained message is forwarded, and clears the topic", "3.3.1-10 3.3.1-11", "3.3.1-6 3.3.1-7", func(w *world) {
		for qos := range uint8(3) {
			w.publish(kept("a", "p", qos), kept("a/b", "p", 0))
			c := w.subscriber("a", 0)
			w.publish(kept("a", "", qos), kept("never", "", qos))
			w.receives(c, kept("a", "p", 0), Message{Topic: "a"})
			w.receives(w.subscriber("#", 0), kept("a/b", "p", 0))
		}
	}},
	{"a live message has the RETAIN flag only on request", "3.3.1-9", "3.3.1-12 3.3.1-13", inBothSessions(func(w *world, connect connector) {
		plain, asking := w.subscribe(connect(), "t", 1), w.subscribe(connect(), "t", 1|pick(w, 0, RetainAsPublished))
		for qos := range uint8(2) {
			live := Message{Topic: "t", Payload: "p", QoS: qos}
			w.publish(kept("t", "p", qos), live)
			w.receives(plain, live, live)
			w.receives(asking, pick(w, live, kept("t", "p", qos)), live)
		}
	})},
	{"Retain Handling limits retained messages", "", "3.3.1-10 3.3.1-11", inBothSessions(func(w *world, connect connector) {
		w.publish(kept("t", "p", 1))
		c := connect()
		w.receives(w.subscribe(c, "+", 1|NoRetained))
		w.receives(w.subscribe(c, "t", 1|RetainedIfNew), kept("t", "p", 1))
		w.receives(w.subscribe(c, "t", 1|RetainedIfNew))
		w.receives(w.subscribe(c, "$share/g/t", 1))
	})},
	{"a retained message expires", "", "3.3.2-5 3.3.2-6", inBothSessions(func(w *world, connect connector) {
		living := func(topic string, seconds uint32) Message {
			return Message{Topic: topic, Payload: "p", QoS: 1, Retain: true, Properties: Int(packet.MessageExpiry, seconds)}
		}
		w.publish(kept("a", "old", 1), living("a", 2), living("b", 100))
		time.Sleep(3 * time.Second)
		w.receives(w.subscribe(connect(), "+", 1), living("b", 97))
	})},
}

var subscribeRules = []rule{
	{
		"SUBACK has one result for each filter, in order",
		"2.3.1-7 3.8.4-1 3.8.4-2 3.8.4-4 3.8.4-5 3.9.3-1 3.9.3-2", "2.2.1-6 3.8.4-1 3.8.4-2 3.8.4-5 3.8.4-6 3.8.4-7 3.9.3-1 3.9.3-2",
		inBothSessions(func(w *world, connect connector) {
			c := connect()
			c.Send(Subscribe(w.v, 0xABCD, nil, Filter{Filter: "a", Options: 2}, Filter{Filter: "b"}, Filter{Filter: "denied"}, Filter{Filter: "a", Options: 1}))
			results := c.Answer(packet.Suback, 0xABCD).Results
			w.publish(Message{Topic: "b"}, Message{Topic: "a", QoS: 2})
			w.receives(c, Message{Topic: "b"}, Message{Topic: "a", QoS: 1})
			w.equal("SUBACK", results, []packet.Reason{2, 0, pick(w, packet.UnspecifiedError, packet.NotAuthorized), 1})
		}),
	},
	{"SUBSCRIBE and UNSUBSCRIBE need a filter and valid options", "3.8.3-3 3.8.3-4 3.10.3-2", "3.3.4-6 3.8.3-2 3.8.3-4 3.8.3-5 3.10.3-2", func(w *world) {
		with := func(filter string, o packet.Options) []byte {
			return Subscribe(w.v, 1, nil, Filter{Filter: filter, Options: o})
		}
		w.closesFor(breach, Subscribe(w.v, 1, nil), Unsubscribe(w.v, 1), with("t", 3))
		w.closesFor(malformed, with("t", pick(w, NoLocal, 0x40)))
		if w.v == packet.V5 {
			w.closesFor(breach, Message{Topic: "t", Properties: Int(packet.SubscriptionID, 1)}.Encode(w.v), with("$share/g/t", NoLocal))
		}
	}},
	{"an invalid filter closes the connection", "4.7.1-2 4.7.1-3 4.7.3-1", "4.7.1-1 4.7.1-2 4.7.3-1 4.8.2-1 4.8.2-2", func(w *world) {
		for _, filter := range append([]string{"", "a#", "#/a", "a+", "a/+b"}, pick(w, nil, []string{"$share//t", "$share/g", "$share/g/", "$share/+/t", "$share/#/t"})...) {
			w.closesFor(malformed, Subscribe(w.v, 1, nil, Filter{Filter: filter}))
		}
	}},
	{
		"filters select live and retained messages level by level, and byte by byte",
		"3.3.2-3 4.7.2-1 4.7.3-3 4.7.3-4", "3.3.2-3 4.7.2-1 4.7.3-3 4.7.3-4",
		inBothSessions(func(w *world, connect connector) {
			long := strings.Repeat("x", 1000)
			topics := []string{"a", "A", "a/", "/a", "a/b", "a.b", "a/b/c", "a/*", "a b", "\u00E9", "e\u0301", "$app/a", long}
			selected := map[string][]string{
				"#":      slices.Delete(slices.Clone(topics), 11, 12),
				"+":      {"a", "A", "a.b", "a b", "\u00E9", "e\u0301", long},
				"+/a":    {"/a"},
				"a/+":    {"a/", "a/b", "a/*"},
				"a/#":    {"a", "a/", "a/b", "a/b/c", "a/*"},
				"a/*":    {"a/*"},
				"a.b":    {"a.b"},
				"\u00E9": {"\u00E9"},
				"$app/#": {"$app/a"},
				long:     {long},
			}
			early := map[string]*Client{}
			for filter := range selected {
				early[filter] = w.subscribe(connect(), filter, 1)
			}
			for _, topic := range topics {
				w.publish(kept(topic, "p", 1))
			}
			for filter, want := range selected {
				for _, c := range []*Client{early[filter], w.subscribe(connect(), filter, 1)} {
					var got []string
					for range want {
						got = append(got, c.Receive().Topic)
					}
					w.equal("what "+filter+" selects", slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want)))
					c.Quiet(moment / 10)
				}
			}
		}),
	},
	{"a message has the lower of its own and the subscription's QoS", "3.8.4-6", "3.8.4-8 4.8.2-3", inBothSessions(func(w *world, connect connector) {
		for granted := range uint8(3) {
			clients := []*Client{w.subscribe(connect(), "t", packet.Options(granted)), w.subscribe(connect(), "$share/g"+strconv.Itoa(int(granted))+"/t", packet.Options(granted))}
			for qos := range uint8(3) {
				w.publish(Message{Topic: "t", QoS: qos})
				for _, c := range clients {
					w.receives(c, Message{Topic: "t", QoS: min(qos, granted)})
				}
			}
		}
	})},
	{"overlapping subscriptions get one copy, with the highest QoS and all identifiers", "3.3.5-1", "3.3.4-2 3.3.4-3 3.3.4-4", inBothSessions(func(w *world, connect connector) {
		c := connect()
		c.SubscribeAll(Int(packet.SubscriptionID, 1), Filter{Filter: "a/+"})
		c.SubscribeAll(Int(packet.SubscriptionID, 1<<28-1), Filter{Filter: "a/#", Options: 2})
		c.SubscribeAll(nil, Filter{Filter: "+/b", Options: 1})
		c.SubscribeAll(Int(packet.SubscriptionID, 3), Filter{Filter: "other"})
		ids := pick(w, nil, Int(packet.SubscriptionID, 1).AppendInt(packet.SubscriptionID, 1<<28-1))
		for qos := range uint8(3) {
			w.publish(Message{Topic: "a/b", QoS: qos})
			w.receives(c, Message{Topic: "a/b", QoS: qos, Properties: ids})
		}
	})},
	{"the same filter replaces a subscription without a gap", "3.8.4-3", "3.3.4-3 3.8.4-3 3.8.4-4", inBothSessions(func(w *world, connect connector) {
		w.publish(kept("a", "p", 1))
		c := connect(Int(packet.ReceiveMaximum, 1))
		for qos := range uint8(2) {
			m, id := kept("a", "p", qos), Int(packet.SubscriptionID, uint32(qos)+1)
			m.Properties = pick(w, nil, id)
			c.SubscribeAll(id, Filter{Filter: "a", Options: packet.Options(qos)})
			w.receives(c, m)
		}
		w.subscribe(c, "t", 1)
		w.publish(numbered(3, 1)...)
		w.receives(w.subscribe(c, "t", 2), numbered(3, 1)...)
	})},
	{"No Local keeps a client's own messages from it", "", "3.8.3-3", inBothSessions(func(w *world, connect connector) {
		c, other := w.subscribe(connect(), "t", 2|NoLocal), w.subscribe(connect(), "t", 2|NoLocal)
		for qos := range uint8(3) {
			c.Publish(Message{Topic: "t", QoS: qos})
			w.receives(other, Message{Topic: "t", QoS: qos})
			w.receives(c)
		}
	})},
	{
		"UNSUBSCRIBE removes only the filters that it spells exactly",
		"2.3.1-7 3.10.4-1 3.10.4-2 3.10.4-4 3.10.4-5 3.10.4-6", "2.2.1-6 3.10.4-1 3.10.4-2 3.10.4-4 3.10.4-5 3.10.4-6 3.11.3-1 3.11.3-2",
		inBothSessions(func(w *world, connect connector) {
			c := w.subscribe(w.subscribe(connect(), "a/#", 1), "b/c", 1)
			const none = packet.NoSubscriptionExisted
			w.equal("UNSUBACK", c.Unsubscribe("a"), pick(w, nil, []packet.Reason{none}))
			w.equal("UNSUBACK", c.Unsubscribe("b/+", "a/#", "a/#"), pick(w, nil, []packet.Reason{none, 0, none}))
			for qos := range uint8(2) {
				w.publish(Message{Topic: "a", QoS: qos}, Message{Topic: "a/b", QoS: qos}, Message{Topic: "b/c", QoS: qos})
				w.receives(c, Message{Topic: "b/c", QoS: qos})
			}
		}),
	},
	{"deliveries that have begun outlive their subscription", "3.10.4-3", "3.10.4-3", func(w *world) {
		c := w.subscribe(w.dial(lasting("c"), false), "t", 2)
		w.publish(Message{Topic: "t", QoS: 2})
		m := c.Expect(packet.Publish).Message
		c.Unsubscribe("t")
		drop(c)
		m.Dup = true
		w.receives(w.dial(lasting("c"), true), m)
	}},
	{"one member of a shared subscription gets a message, even if it refuses it", "", "4.8.2-6", inBothSessions(func(w *world, connect connector) {
		members := []*Client{w.subscribe(connect(), "$share/g/t", 2), w.subscribe(connect(), "$share/g/t", 2)}
		otherFilter := w.subscribe(connect(), "$share/g/+", 2)
		for qos, ack := range []packet.Type{packet.Puback, packet.Pubrec} {
			m, copies := Message{Topic: "t", QoS: uint8(qos + 1)}, 0
			w.publish(m)
			for _, c := range slices.Concat(members, members) {
				if p, ok := c.Poll(moment); ok {
					c.Send(Ack(ack, p.ID, packet.UnspecifiedError))
					copies++
				}
			}
			w.equal("the number of copies", copies, 1)
			w.receives(otherFilter, m)
		}
	})},
	{"a shared QoS 2 message stays with the member that has begun to get it", "", "4.8.2-4 4.8.2-5", func(w *world) {
		c := w.subscribe(w.dial(lasting("c"), false), "$share/g/t", 2)
		w.publish(Message{Topic: "t", QoS: 2})
		m := c.Expect(packet.Publish).Message
		other := w.subscribe(w.dial(lasting("other"), false), "$share/g/t", 2)
		drop(c)
		m.Dup = true
		w.equal("the repeat", w.dial(lasting("c"), true).Expect(packet.Publish).Message, m)
		w.dial(Connect{ClientID: "c"}, false)
		w.receives(other)
	}},
}
