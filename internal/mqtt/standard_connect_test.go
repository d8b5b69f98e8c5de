package mqtt_test

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/internal/mqtt/packet"
	. "petiole/internal/testkit/mqtttest"
)

const (
	malformed = packet.MalformedPacket
	breach    = packet.ProtocolError
)

// rawConnect builds a CONNECT with any flags and payload.
func (w *world) rawConnect(flags byte, payload ...[]byte) []byte {
	return Raw(0x10, String("MQTT"), []byte{byte(w.v), flags, 0, 0}, List(w.v, nil), slices.Concat(payload...))
}

// withFlags replaces the flags in the first byte of a packet.
func withFlags(raw []byte, flags byte) []byte {
	return append([]byte{raw[0]&0xF0 | flags}, raw[1:]...)
}

var formRules = []rule{
	{
		"strings are UTF-8 without U+0000",
		"1.5.3-1 1.5.3-2 3.1.3-4 3.1.3-10 3.1.3-11 3.3.2-1 3.8.3-1 3.10.3-1 4.7.3-2",
		"1.5.4-1 1.5.4-2 1.5.7-1 3.1.3-4 3.1.3-11 3.1.3-12 3.3.2-1 3.3.2-13 3.3.2-19 3.8.3-1 3.10.3-1 4.7.3-2",
		func(w *world) {
			for _, bad := range []string{"a\xC0\x80", "\xED\xA0\x80", "a\x00"} {
				w.refuses(Connect{ClientID: bad}.Encode(w.v), Connect{Username: bad}.Encode(w.v), Connect{Will: &Message{Topic: bad}}.Encode(w.v))
				w.closesFor(malformed, Message{Topic: bad}.Encode(w.v), Subscribe(w.v, 1, nil, Filter{Filter: bad}), Unsubscribe(w.v, 1, bad))
				for _, props := range pick(w, nil, []packet.Properties{User(bad, "v"), User("k", bad), Text(packet.ResponseTopic, bad), Text(packet.ContentType, bad)}) {
					w.closesFor(malformed, Message{Topic: "t", Properties: props}.Encode(w.v))
				}
			}
		},
	},
	{"a byte order mark is an ordinary character", "1.5.3-3", "1.5.4-3", func(w *world) {
		plain, all := w.subscriber("t", 0), w.subscriber("+", 0)
		w.publish(Message{Topic: "\uFEFFt"})
		w.receives(all, Message{Topic: "\uFEFFt"})
		w.receives(plain)
	}},
	{"lengths have the shortest form", "", "1.5.5-1", func(w *world) {
		c := w.subscriber("t", 0)
		for _, length := range []int{127, 128, 16383, 16384} {
			m := Message{Topic: "t", Payload: strings.Repeat("x", length-4)}
			w.publish(m)
			w.receives(c, m)
		}
		w.closesFor(malformed, []byte{0xC0, 0x80, 0})
	}},
	{
		"reserved flags have their fixed values",
		"2.2.2-1 2.2.2-2 3.6.1-1 3.8.1-1 3.10.1-1 3.14.1-1", "2.1.3-1 3.6.1-1 3.8.1-1 3.10.1-1 3.14.1-1 3.15.1-1",
		func(w *world) {
			w.closesFor(malformed,
				withFlags(Ack(packet.Pubrel, 1, 0), 0), withFlags(Subscribe(w.v, 1, nil, Filter{Filter: "t"}), 0), withFlags(Unsubscribe(w.v, 1, "t"), 3),
				withFlags(Disconnect(0, nil), 1), Raw(0xF1), Raw(0xC8), withFlags(Ack(packet.Puback, 1, 0), 2))
			w.refuses(withFlags(Connect{}.Encode(w.v), 1))
		},
	},
	{"a packet identifier is not zero", "2.3.1-1", "2.2.1-3", func(w *world) {
		w.closesFor(breach, Message{Topic: "t", QoS: 1}.Encode(w.v), Subscribe(w.v, 0, nil, Filter{Filter: "t"}), Unsubscribe(w.v, 0, "t"))
	}},
	{"a list of properties has a length even if it is empty", "", "2.2.2-1", func(w *world) {
		w.closesFor(malformed, Raw(0x30, String("t")))
	}},
	{"a breach closes its own connection and no other", "4.8.0-1", "4.13.1-1 4.13.2-1 3.14.2-1 3.14.2-2 3.14.4-1 3.14.4-2", func(w *world) {
		other, c := w.subscriber("t", 0), w.client()
		c.Send(Raw(0), Raw(0xC0), Message{Topic: "t"}.Encode(w.v))
		w.equal("the number of packets before the close", len(c.Closed()), pick(w, 0, 1))
		w.receives(other)
	}},
	{"a packet above the limit closes the connection before its end", "4.8.0-2", "3.2.2-15", func(w *world) {
		w.closesFor(packet.PacketTooLarge, []byte{0x30, 0x80, 0x80, 0x80, 0x01}) // 2 MiB
	}},
	{"PINGREQ gets PINGRESP", "3.12.4-1", "3.12.4-1", func(w *world) { w.client().Ping() }},
	{
		"explanations are left out if the client has no room or no use for them", "",
		`3.1.2-29 3.2.2-19 3.2.2-20 3.4.2-2 3.4.2-3 3.5.2-2 3.5.2-3 3.6.2-2 3.6.2-3 3.7.2-2 3.7.2-3 3.9.2-1 3.9.2-2 3.11.2-1 3.11.2-2
		3.14.2-3 3.14.2-4`,
		func(w *world) {
			const room = 32
			for i, props := range []packet.Properties{Int(packet.MaximumPacketSize, room), Int(packet.RequestProblemInfo, 0)} {
				c := w.open()
				got := []Packet{c.Connect(Connect{ClientID: "c", Properties: props})}
				for _, raw := range [][]byte{
					Message{Topic: "denied", QoS: 1, ID: 1}.Encode(w.v), Message{Topic: "denied", QoS: 2, ID: 2}.Encode(w.v),
					Ack(packet.Pubrel, 3, 0), Ack(packet.Pubrec, 4, 0), Subscribe(w.v, 5, nil, Filter{Filter: "denied"}), Unsubscribe(w.v, 6, "t"),
				} {
					c.Send(raw)
					got = append(got, c.Next())
					w.equal("the size of the properties", len(got[len(got)-1].Properties)*i, 0)
				}
				c.Send(Raw(0))
				refused := w.open().Connect(Connect{ClientID: "c", Username: "nobody", Properties: props})
				for _, p := range slices.Concat(got, c.Closed(), []Packet{refused}) {
					if i == 0 && p.Size > room {
						w.Errorf("a packet exceeds the client's limit: %+v", p)
					}
				}
			}
		},
	},
}

var connectRules = []rule{
	{"CONNECT comes first, and only once", "3.1.0-1 3.1.0-2", "3.1.0-1 3.1.0-2 3.2.0-2 3.14.0-1", func(w *world) {
		w.refuses(Raw(0xC0), Message{Topic: "t"}.Encode(w.v))
		c := w.client()
		c.Send(Connect{}.Encode(w.v))
		for _, p := range c.Closed() {
			w.equal("the answer to a second CONNECT", p.Type, packet.Disconnect)
		}
	}},
	{"another protocol or level is refused", "3.1.2-1 3.1.2-2", "3.1.2-1 3.1.2-2", func(w *world) {
		w.refuses(Raw(0x10, String("MQTX"), []byte{byte(w.v), 2, 0, 0}, List(w.v, nil), String("c")))
		c := w.open()
		c.Send(Raw(0x10, String("MQTT"), []byte{6, 2, 0, 0}, String("c")))
		w.equal("the return code", c.Expect(packet.Connack).Reason, packet.Reason(1))
		c.Closed()
	}},
	{
		"the flags of CONNECT agree with each other and with the payload",
		"3.1.2-3 3.1.2-9 3.1.2-11 3.1.2-13 3.1.2-14 3.1.2-15 3.1.2-18 3.1.2-19 3.1.2-20 3.1.2-21 3.1.2-22 3.1.3-3 3.1.4-1 3.2.2-6",
		"3.1.2-3 3.1.2-9 3.1.2-11 3.1.2-12 3.1.2-13 3.1.2-16 3.1.2-17 3.1.2-18 3.1.2-19 3.1.3-3 3.1.4-1",
		func(w *world) {
			id, will, text := String("c"), slices.Concat(List(w.v, nil), String("t"), String("p")), String("x")
			w.refuses(
				w.rawConnect(0x02), w.rawConnect(0x03, id),
				w.rawConnect(0x06, id), w.rawConnect(0x02, id, will), w.rawConnect(0x0A, id), w.rawConnect(0x22, id), w.rawConnect(0x1E, id, will),
				w.rawConnect(0x02, id, text), w.rawConnect(0x82, id), w.rawConnect(0x82, id, text, text), w.rawConnect(0xC2, id, text))
			if w.v == packet.V311 {
				w.refuses(w.rawConnect(0x42, id, text))
			}
		},
	},
	{"CONNACK precedes the answers to packets that did not wait for it", "3.1.4-4 3.2.0-1", "3.1.4-5 3.2.0-1 3.2.2-1", func(w *world) {
		for _, connect := range []Connect{{}, lasting("c")} {
			c := w.open()
			c.Send(connect.Encode(w.v), Subscribe(w.v, 1, nil, Filter{Filter: "t"}), Message{Topic: "t"}.Encode(w.v))
			ack := c.Next()
			w.equal("the first packet", []any{ack.Type, ack.Reason}, []any{packet.Connack, packet.Success})
			c.Expect(packet.Suback)
			w.receives(c, Message{Topic: "t"})
		}
	}},
	{"a refused client changes nothing", "3.1.4-5 3.2.2-4 3.2.2-5", "3.1.4-2 3.1.4-6 3.2.2-6 3.2.2-7 3.2.2-8 3.1.3-8", func(w *world) {
		owner, c := w.subscribe(w.dial(lasting("c"), false), "t", 0), w.open()
		intruder := lasting("c")
		intruder.Username, intruder.Password, intruder.Will = "nobody", "wrong", &Message{Topic: "t"}
		c.Send(intruder.Encode(w.v), Message{Topic: "t"}.Encode(w.v))
		if got := c.Closed(); len(got) != 1 || got[0].Reason == packet.Success || got[0].SessionPresent {
			w.Errorf("the server sent %+v", got)
		}
		w.receives(owner)
	}},
	{"client IDs of 1 to 23 letters and digits are accepted, and differ by case", "3.1.3-5", "3.1.3-5", func(w *world) {
		var clients []*Client
		for _, id := range []string{"a", "A", "0123456789abcdefghijklm", "nopqrstuvwxyzABCDEFGHIJ", "KLMNOPQRSTUVWXYZ"} {
			clients = append(clients, w.dial(Connect{ClientID: id}, false))
		}
		for _, c := range clients {
			c.Ping()
		}
	}},
	{"a client without an ID gets one of its own", "3.1.3-6", "3.1.3-6 3.1.3-7 3.2.2-16", func(w *world) {
		first, second := w.open(), w.client()
		id, _ := first.Connect(Connect{Properties: Int(packet.SessionExpiry, 60)}).Properties.Bytes(packet.AssignedClientID)
		second.Ping()
		first.Ping()
		if w.v == packet.V5 {
			w.dial(lasting(string(id)), true)
			first.Closed()
			second.Ping()
		}
	}},
	{"a client without an ID cannot keep a session", "3.1.3-7 3.1.3-8 3.1.3-9", "", func(w *world) {
		c := w.open()
		w.equal("the return code", c.Connect(Connect{Resume: true}).Reason, packet.Reason(2))
		c.Closed()
	}},
	{"a new connection with the same ID ends the old one", "3.1.4-2", "3.1.4-3", func(w *world) {
		for _, connect := range []Connect{{ClientID: "a"}, lasting("b")} {
			old, c := w.dial(connect, false), w.dial(connect, connect.Resume)
			old.Disconnected(packet.SessionTakenOver)
			c.Ping()
		}
	}},
	{"silence of one and a half keep-alive periods counts as a lost connection", "3.1.2-24", "3.1.2-22 3.2.2-22", func(w *world) {
		watcher, unlimited := w.subscriber("will", 0), w.client()
		c := w.dial(Connect{KeepAlive: 2, Will: &Message{Topic: "will"}}, false)
		c.Quiet(2500 * time.Millisecond)
		c.Ping()
		c.Quiet(2500 * time.Millisecond)
		start := time.Now()
		c.Disconnected(packet.KeepAliveTimeout)
		w.equal("the rest of the period", time.Since(start), 500*time.Millisecond)
		w.receives(watcher, Message{Topic: "will"})
		unlimited.Ping()
	}},
	{"CONNACK has nothing that the client did not ask for", "", "3.1.2-28 4.12.0-6", func(w *world) {
		for p := range w.open().Connect(Connect{}).Properties.All() {
			if p.ID == packet.ResponseInfo || p.ID == packet.AuthenticationMethod {
				w.Errorf("CONNACK has %+v", p)
			}
		}
	}},
	{"enhanced authentication is refused", "", "4.12.0-1 4.12.0-7", func(w *world) {
		c, method := w.open(), Text(packet.AuthenticationMethod, "SCRAM-SHA-1")
		w.equal("the reason", c.Connect(Connect{Properties: method}).Reason, packet.BadAuthenticationMethod)
		c.Closed()
		w.closesFor(breach, Raw(0xF0, []byte{byte(packet.Reauthenticate)}, List(w.v, method)))
	}},
	{"a server without QoS 2 says so, and still accepts subscriptions that ask for it", "", "3.2.2-9 3.2.2-10 3.2.2-12", func(w *world) {
		w.withoutQoS2 = true
		c := w.open()
		most, _ := c.Connect(Connect{}).Properties.Int(packet.MaximumQoS)
		w.equal("Maximum QoS", most, uint32(1))
		w.equal("the failure of the subscription", c.Subscribe("t", 2).Failed(), false)
		c = w.open()
		w.equal("the reason", c.Connect(Connect{Will: &Message{Topic: "t", QoS: 2}}).Reason, packet.QoSNotSupported)
		c.Closed()
	}},
}

// drop ends a connection without DISCONNECT, and gives the server time to notice.
func drop(c *Client) {
	c.Ping()
	c.Conn.Close()
	time.Sleep(moment)
}

// numbered returns n messages on the topic "t".
func numbered(n int, qos uint8) (list []Message) {
	for i := range n {
		list = append(list, Message{Topic: "t", QoS: qos, Payload: strconv.Itoa(i)})
	}
	return list
}

var sessionRules = []rule{
	{
		"a session keeps its subscriptions and their messages while its client is away",
		"3.1.2-4 3.1.2-5 3.1.3-2 3.2.2-2 3.2.2-3 4.1.0-1 4.5.0-1", "3.1.2-5 3.1.2-6 3.1.2-23 3.1.3-2 3.2.2-3 4.5.0-1",
		func(w *world) {
			w.subscribe(w.dial(lasting("a"), false), "t", 2).Disconnect()
			drop(w.subscribe(w.dial(lasting("b"), false), "t", 2))
			for qos := range uint8(2) {
				sent := numbered(2, qos+1)
				w.publish(sent...)
				for _, id := range []string{"a", "b"} {
					c := w.dial(lasting(id), true)
					for _, m := range sent {
						got := c.Receive()
						w.equal("the message", []any{got.Payload, got.QoS}, []any{m.Payload, m.QoS})
					}
					c.Disconnect()
				}
			}
			w.receives(w.dial(lasting("a"), true))
			w.receives(w.dial(lasting("other"), false))
		},
	},
	{"a clean start discards the session", "3.1.2-6 3.1.4-3 3.2.2-1", "3.1.2-4 3.1.4-4 3.2.2-2", func(w *world) {
		w.subscribe(w.dial(lasting("c"), false), "t", 1).Disconnect()
		w.publish(numbered(1, 1)...)
		c := w.dial(Connect{ClientID: "c"}, false)
		w.publish(numbered(1, 1)...)
		w.receives(c)
		w.subscribe(c, "t", 1).Disconnect()
		c = w.dial(lasting("c"), false)
		w.publish(numbered(1, 1)...)
		w.receives(c)
	}},
	{"a session expires only after its connection has ended", "4.1.0-2", "4.1.0-1 4.1.0-2", func(w *world) {
		connect := Connect{ClientID: "c", Resume: true, Properties: Int(packet.SessionExpiry, 2)}
		c := w.subscribe(w.dial(connect, false), "t", 1)
		c.Quiet(4 * time.Second)
		w.publish(numbered(1, 1)...)
		w.receives(c, numbered(1, 1)...)
		c.Disconnect()
		w.dial(connect, true).Disconnect()
		time.Sleep(4 * time.Second)
		w.dial(connect, w.v == packet.V311)
	}},
	{"DISCONNECT can shorten the life of a session, but cannot give it one", "", "4.1.0-2 4.13.1-1", func(w *world) {
		c := w.dial(lasting("c"), false)
		c.Send(Disconnect(0, Int(packet.SessionExpiry, 0)))
		c.Closed()
		w.dial(lasting("c"), false)
		w.closesFor(breach, Disconnect(0, Int(packet.SessionExpiry, 1)))
	}},
	{
		"a resumed session repeats what is unacknowledged, in order and with the same identifiers",
		"2.3.1-4 3.3.1-1 4.3.2-1 4.3.3-1 4.4.0-1", "3.3.1-1 4.3.2-3 4.3.3-3 4.3.3-5 4.3.3-6 4.4.0-1",
		func(w *world) {
			c := w.subscribe(w.dial(lasting("c"), false), "t", 2)
			w.publish(slices.Concat(numbered(2, 2), numbered(3, 1))...)
			var first []Message
			for range 5 {
				first = append(first, c.Expect(packet.Publish).Message)
			}
			c.Send(Ack(packet.Pubrec, first[0].ID, 0))
			c.Answer(packet.Pubrel, first[0].ID)
			c.Acknowledge(first[3])
			drop(c)
			c = w.dial(lasting("c"), true)
			c.Answer(packet.Pubrel, first[0].ID)
			for _, i := range []int{1, 2, 4} {
				first[i].Dup = true
				w.equal("the repeat", c.Receive(), first[i])
			}
			c.Send(Ack(packet.Pubcomp, first[0].ID, 0))
			drop(c)
			w.receives(w.dial(lasting("c"), true))
		},
	},
	{"an open connection gets no repeats", "", "4.4.0-1", inBothSessions(func(w *world, connect func(...packet.Properties) *Client) {
		c := w.subscribe(connect(), "t", 1)
		w.publish(numbered(1, 1)...)
		c.Expect(packet.Publish)
		c.Quiet(2 * time.Minute)
	})},
	{"a negative acknowledgement ends a delivery", "", "4.4.0-2", func(w *world) {
		c := w.subscribe(w.dial(lasting("c", Int(packet.ReceiveMaximum, 1)), false), "t", 2)
		w.publish(slices.Concat(numbered(1, 2), numbered(1, 1))...)
		for _, ack := range []packet.Type{packet.Pubrec, packet.Puback} {
			c.Send(Ack(ack, c.Expect(packet.Publish).ID, packet.UnspecifiedError))
		}
		w.receives(c)
		drop(c)
		w.receives(w.dial(lasting("c"), true))
	}},
	{"a QoS 2 message that is repeated on a new connection is forwarded once", "4.3.3-2", "4.3.3-10", func(w *world) {
		live, stored := w.subscriber("t", 2), w.subscribe(w.dial(lasting("sub"), false), "t", 2)
		m := Message{Topic: "t", QoS: 2, ID: 7}
		c := w.dial(lasting("c"), false)
		c.Send(m.Encode(w.v))
		c.Answer(packet.Pubrec, 7)
		drop(c)
		w.dial(lasting("c"), true).Publish(Message{Topic: "t", QoS: 2, ID: 7, Dup: true})
		w.receives(live, m)
		w.receives(stored, m)
	}},
}

var willRules = []rule{
	{
		"the will is published once when the connection ends without DISCONNECT",
		"3.1.2-8 3.1.2-10 3.1.2-12 3.1.2-16 3.1.3-1", "3.1.2-7 3.1.2-8 3.1.2-10 3.1.2-14 3.1.3-1 3.1.3-10",
		func(w *world) {
			watcher := w.subscriber("will", 2)
			for qos, end := range []func(*Client){
				drop,
				func(c *Client) { c.Send(Raw(0)) },
				func(*Client) { drop(w.dial(Connect{ClientID: "c"}, false)) },
			} {
				will := Message{Topic: "will", Payload: "gone", QoS: uint8(qos), Properties: pick(w, nil, User("b", "1", "a", "2", "b", "3"))}
				for _, connect := range []Connect{{ClientID: "c"}, {ClientID: "c", Resume: true, Properties: Int(packet.SessionExpiry, 60)}} {
					connect.Will = &will
					end(w.dial(connect, false))
					w.receives(watcher, will)
					drop(w.dial(Connect{ClientID: "c"}, false))
				}
			}
			w.receives(watcher)
			w.receives(w.subscriber("will", 0))
		},
	},
	{"DISCONNECT discards the will", "3.1.2-10 3.14.4-3", "3.1.2-10 3.14.4-3", func(w *world) {
		watcher := w.subscriber("will", 0)
		for _, connect := range []Connect{{ClientID: "c"}, lasting("c")} {
			connect.Will = &Message{Topic: "will"}
			w.dial(connect, false).Disconnect()
		}
		drop(w.dial(Connect{ClientID: "c"}, false))
		w.receives(watcher)
	}},
	{"DISCONNECT with another reason keeps the will", "", "3.1.2-8", func(w *world) {
		watcher := w.subscriber("will", 0)
		w.dial(Connect{Will: &Message{Topic: "will"}}, false).Send(Disconnect(packet.DisconnectWithWill, nil))
		w.receives(watcher, Message{Topic: "will"})
	}},
	{"a will can be retained", "3.1.2-17", "3.1.2-15", func(w *world) {
		will := Message{Topic: "will", Payload: "gone", QoS: 1, Retain: true}
		drop(w.dial(Connect{Will: &will}, false))
		w.receives(w.subscriber("will", 1), will)
	}},
	{"a delayed will waits for its delay or the end of the session, and a return cancels it", "", "3.1.2-8 3.1.3-9", func(w *world) {
		watcher := w.subscriber("+", 0)
		lose := func(id string, delay, expiry uint32) {
			will := &Message{Topic: id, Properties: Int(packet.WillDelay, delay)}
			drop(w.dial(Connect{ClientID: id, Will: will, Properties: Int(packet.SessionExpiry, expiry)}, false))
		}
		lose("returns", 3, 60)
		w.dial(lasting("returns"), true)
		for id, times := range map[string][2]uint32{"delay": {3, 60}, "expiry": {3600, 3}} {
			lose(id, times[0], times[1])
			watcher.Quiet(1500 * time.Millisecond)
			w.receives(watcher, Message{Topic: id})
		}
		lose("ends", 3600, 0)
		w.receives(watcher, Message{Topic: "ends"})
		lose("restarts", 3600, 3600)
		w.dial(Connect{ClientID: "restarts"}, false)
		w.receives(watcher, Message{Topic: "restarts"})
	}},
}
