package packet_test

import (
	"bufio"
	"bytes"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/mqttspec"
	. "petiole/internal/testkit/mqtttest"
)

const (
	v31  = packet.V31
	v311 = packet.V311
	v5   = packet.V5

	malformed = packet.MalformedPacket
	breach    = packet.ProtocolError
)

func connect(v packet.Version, flags byte, payload ...string) []byte {
	name := map[bool]string{true: "MQIsdp", false: "MQTT"}[v == v31]
	body := [][]byte{String(name), {byte(v), flags, 0, 0}, List(v, nil)}
	for _, field := range payload {
		body = append(body, String(field))
	}
	return Raw(0x10, body...)
}

func publishWith(props packet.Properties) []byte {
	return Message{Topic: "t", Properties: props}.Encode(v5)
}

func connectWith(props packet.Properties) []byte { return Connect{Properties: props}.Encode(v5) }

// cases has packets with the reason for which Next refuses them, or Success.
var cases = []struct {
	name   string
	v      packet.Version
	packet []byte
	want   packet.Reason
}{
	{"NATS", 0, []byte("C"), breach},
	{"PUBLISH first", 0, []byte{0x30}, breach},
	{"second CONNECT", v5, connect(v5, 2, "c"), breach},
	{"type 0", v5, Raw(0), malformed},
	{"AUTH in 3.1.1", v311, Raw(0xF0), malformed},
	{"AUTH", v5, Raw(0xF0, []byte{0x19}, List(v5, Text(packet.AuthenticationMethod, "m"))), 0},
	{"PINGRESP", v311, Raw(0xD0), breach},
	{"PINGREQ", v311, Raw(0xC0), 0},
	{"PINGREQ with a body", v311, Raw(0xC0, []byte{0}), malformed},
	{"length of five bytes", v311, []byte{0x30, 0x80, 0x80, 0x80, 0x80}, malformed},
	{"padded length in 3.1.1", v311, []byte{0xC0, 0x80, 0}, 0},
	{"padded length in 5", v5, []byte{0xC0, 0x80, 0}, malformed},
	{"too large, by its header", v5, []byte{0x30, 0xFF, 0xFF, 0xFF, 0x7F}, packet.PacketTooLarge},

	{"other protocol", 0, Raw(0x10, String("AMQP"), []byte{4, 2, 0, 0}, String("c")), breach},
	{"level 6", 0, connect(6, 2, "c"), packet.UnsupportedVersion},
	{"level 4 under the old name", 0, Raw(0x10, String("MQIsdp"), []byte{4}), packet.UnsupportedVersion},
	{"reserved flag", 0, connect(v311, 3, "c"), malformed},
	{"will QoS without will", 0, connect(v311, 0x0A, "c"), malformed},
	{"will QoS without will in 3.1", 0, connect(v31, 0x0A, "c"), 0},
	{"will RETAIN without will", 0, connect(v5, 0x22, "c"), malformed},
	{"will QoS 3", 0, connect(v31, 0x1E, "c", "t", "p"), malformed},
	{"will without payload", 0, connect(v311, 0x06, "c", "t"), malformed},
	{"will with a wildcard", 0, connect(v311, 0x06, "c", "#", "p"), packet.TopicNameInvalid},
	{"will without topic", 0, connect(v311, 0x06, "c", "", "p"), packet.TopicNameInvalid},
	{"password alone in 3.1.1", 0, connect(v311, 0x42, "c", "p"), malformed},
	{"password alone in 5", 0, connect(v5, 0x42, "c", "\xFF"), 0},
	{"missing user in 3.1", 0, connect(v31, 0xC2, "c"), 0},
	{"missing user in 3.1.1", 0, connect(v311, 0x82, "c"), malformed},
	{"unannounced user", 0, connect(v311, 2, "c", "u"), malformed},
	{"user is not UTF-8", 0, connect(v311, 0x82, "c", "\xFF"), malformed},
	{"no ID in 3.1", 0, connect(v31, 2, ""), packet.ClientIDInvalid},
	{"no ID in 3.1.1", 0, connect(v311, 2, ""), 0},
	{"no ID to resume in 3.1.1", 0, connect(v311, 0, ""), packet.ClientIDInvalid},
	{"no ID to resume in 5", 0, connect(v5, 0, ""), 0},
	{"Receive Maximum 0", 0, connectWith(Int(packet.ReceiveMaximum, 0)), breach},
	{"Maximum Packet Size 0", 0, connectWith(Int(packet.MaximumPacketSize, 0)), breach},
	{"flag of 2", 0, connectWith(Int(packet.RequestProblemInfo, 2)), breach},
	{"data without method", 0, connectWith(Text(packet.AuthenticationData, "d")), breach},
	{"will delay outside the will", 0, connectWith(Int(packet.WillDelay, 1)), malformed},

	{"QoS 3", v311, Raw(0x36, String("t"), Uint16(1)), malformed},
	{"DUP at QoS 0", v311, Raw(0x38, String("t")), malformed},
	{"identifier 0", v311, Message{Topic: "t", QoS: 1}.Encode(v311), breach},
	{"no topic", v311, Message{}.Encode(v311), breach},
	{"alias for a topic", v5, Message{Properties: Int(packet.TopicAlias, 1)}.Encode(v5), 0},
	{"wildcard", v5, Message{Topic: "a+b"}.Encode(v5), packet.TopicNameInvalid},
	{"U+0000", v311, Message{Topic: "a\x00"}.Encode(v311), malformed},
	{"surrogate", v311, Message{Topic: "\xED\xA0\x80"}.Encode(v311), malformed},
	{"short topic", v311, Raw(0x30, Uint16(2), []byte("t")), malformed},
	{"no property length", v5, Raw(0x30, String("t")), malformed},
	{"alias 0", v5, publishWith(Int(packet.TopicAlias, 0)), packet.TopicAliasInvalid},
	{"subscription identifier", v5, publishWith(Int(packet.SubscriptionID, 1)), breach},
	{"unknown property", v5, publishWith([]byte{0xFF, 0}), malformed},
	{"cut property", v5, publishWith([]byte{byte(packet.MessageExpiry), 0}), malformed},
	{"repeated property", v5, publishWith(Int(packet.MessageExpiry, 1).AppendInt(packet.MessageExpiry, 1)), breach},
	{"repeated user property", v5, publishWith(User("a", "1", "a", "")), 0},
	{"user property is not UTF-8", v5, publishWith(User("\xFF", "")), malformed},
	{"binary correlation data", v5, publishWith(Text(packet.CorrelationData, "\x00\xFF")), 0},
	{"wildcard in response topic", v5, publishWith(Text(packet.ResponseTopic, "#")), breach},

	{"PUBACK with a reason in 3.1.1", v311, Ack(packet.Puback, 1, 0x80), malformed},
	{"PUBACK with a reason", v5, Ack(packet.Puback, 1, 0x80), 0},
	{"PUBACK with PUBREL's reason", v5, Ack(packet.Puback, 1, packet.PacketIDNotFound), breach},
	{"PUBREL without its flag", v311, Raw(0x60, Uint16(1)), malformed},
	{"repeated PUBREL in 3.1", v31, Raw(0x6A, Uint16(1)), 0},
	{"DISCONNECT with expiry", v5, Disconnect(4, Int(packet.SessionExpiry, 1)), 0},

	{"no filter", v311, Subscribe(v311, 1, nil), breach},
	{"nothing to unsubscribe", v5, Unsubscribe(v5, 1), breach},
	{"UNSUBSCRIBE", v5, Unsubscribe(v5, 1, "a", "b"), 0},
	{"no options", v311, Raw(0x82, Uint16(1), String("a")), malformed},
	{"options in 3.1.1", v311, Subscribe(v311, 1, nil, Filter{Filter: "a", Options: NoLocal}), malformed},
	{"reserved options", v5, Subscribe(v5, 1, nil, Filter{Filter: "a", Options: 0x40}), malformed},
	{"subscription at QoS 3", v5, Subscribe(v5, 1, nil, Filter{Filter: "a", Options: 3}), breach},
	{"Retain Handling 3", v5, Subscribe(v5, 1, nil, Filter{Filter: "a", Options: 0x30}), breach},
	{"shared and No Local", v5, Subscribe(v5, 1, nil, Filter{Filter: "$share/g/a", Options: NoLocal}), breach},
	{"subscription identifier 0", v5, Subscribe(v5, 1, Int(packet.SubscriptionID, 0), Filter{Filter: "a"}), breach},
	{"largest subscription identifier", v5, Subscribe(v5, 1, Int(packet.SubscriptionID, 1<<28-1), Filter{Filter: "a"}), 0},
}

const limit = 1 << 10

func TestNextRefusesWithTheRightReason(t *testing.T) {
	for _, c := range cases {
		n, _, err := packet.Next(c.packet, c.v, limit, new(packet.Packet))
		if bad, ok := errors.AsType[*packet.Error](err); ok && bad.Reason != c.want || !ok && (c.want != 0 || n != len(c.packet)) {
			t.Errorf("%s: Next returned %d of %d bytes and %#v, want reason %v", c.name, n, len(c.packet), err, c.want)
		}
	}
}

// The bytes are written by hand, so that a mistake shared with the test client cannot hide.
func TestNextReadsEachField(t *testing.T) {
	read := func(v packet.Version, raw string) packet.Packet {
		var p packet.Packet
		if n, _, err := packet.Next([]byte(raw+"next"), v, limit, &p); n != len(raw) {
			t.Fatalf("Next(%q) = %d, %v", raw, n, err)
		}
		return p
	}
	got := read(0, "\x10\x26\x00\x04MQTT\x05\xEE\x01\x02\x03\x21\x00\x0A\x00\x01c\x05\x18\x00\x01\x00\x00\x00\x01w\x00\x02hi\x00\x01u\x00\x03pwd")
	want := packet.Packet{Type: packet.Connect, Properties: Int(packet.ReceiveMaximum, 10), Connect: &packet.ConnectFields{
		Version: v5, CleanStart: true, KeepAlive: 258, ClientID: []byte("c"), Username: []byte("u"), Password: []byte("pwd"),
		Will: &packet.Will{QoS: 1, Retain: true, Topic: []byte("w"), Payload: []byte("hi"), Properties: Int(packet.WillDelay, 1<<16)},
	}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("CONNECT is %+v with %+v", got, got.Connect)
	}
	if delay, _ := got.Connect.Will.Properties.Int(packet.WillDelay); delay != 1<<16 {
		t.Errorf("the will delay is %d", delay)
	}
	got = read(v311, "\x3D\x09\x00\x03a/b\x01\x02hi")
	want = packet.Packet{Type: packet.Publish, QoS: 2, Dup: true, Retain: true, ID: 258, Topic: []byte("a/b"), Payload: []byte("hi")}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("PUBLISH is %+v", got)
	}
	got = read(v5, "\x82\x0F\x00\x07\x00\x00\x01a\x15\x00\x01b\x2A\x00\x01c\x00")
	var filters []any
	for f, o := range got.Filters() {
		filters = append(filters, string(f), int(o.QoS()), o.NoLocal(), o.RetainAsPublished(), o.SendsRetained(false), o.SendsRetained(true))
	}
	if !slices.Equal(filters, []any{"a", 1, true, false, true, false, "b", 2, false, true, false, false, "c", 0, false, false, true, true}) {
		t.Errorf("SUBSCRIBE has %v", filters)
	}
}

func TestAppendWritesEachVersion(t *testing.T) {
	why := Text(packet.ReasonString, "x")
	results := []packet.Reason{1, packet.NotAuthorized}
	head := packet.PublishHead{QoS: 1, Dup: true, Retain: true, ID: 258, Topic: []byte("t"), Properties: Int(packet.PayloadFormat, 1)}
	for i, c := range []struct {
		got  []byte
		want string
	}{
		{packet.AppendConnack(nil, v31, true, 0, why), "\x20\x02\x00\x00"},
		{packet.AppendConnack(nil, v311, true, 0, why), "\x20\x02\x01\x00"},
		{packet.AppendConnack(nil, v311, true, packet.QuotaExceeded, nil), "\x20\x02\x00\x03"},
		{packet.AppendConnack(nil, v311, false, malformed, nil), ""},
		{packet.AppendConnack(nil, 0, false, packet.UnsupportedVersion, nil), "\x20\x02\x00\x01"},
		{packet.AppendConnack(nil, v5, true, packet.NotAuthorized, why), "\x20\x07\x00\x87\x04\x1F\x00\x01x"},
		{packet.AppendConnack(nil, v5, false, packet.ServerShuttingDown, nil), "\x20\x03\x00\x80\x00"},
		{head.Append(nil, v311, 200), "\x3B\xCD\x01\x00\x01t\x01\x02"},
		{head.Append(nil, v5, 0), "\x3B\x08\x00\x01t\x01\x02\x02\x01\x01"},
		{packet.AppendAck(nil, v311, packet.Puback, 258, packet.NotAuthorized, why), "\x40\x02\x01\x02"},
		{packet.AppendAck(nil, v5, packet.Pubrel, 1, 0, nil), "\x62\x02\x00\x01"},
		{packet.AppendAck(nil, v5, packet.Pubrec, 1, packet.NotAuthorized, nil), "\x50\x04\x00\x01\x87\x00"},
		{packet.AppendSuback(nil, v311, 1, results, why), "\x90\x04\x00\x01\x01\x80"},
		{packet.AppendSuback(nil, v5, 1, results, nil), "\x90\x05\x00\x01\x00\x01\x87"},
		{packet.AppendUnsuback(nil, v311, 1, results[1:], nil), "\xB0\x02\x00\x01"},
		{packet.AppendUnsuback(nil, v5, 1, results[1:], nil), "\xB0\x04\x00\x01\x00\x87"},
		{packet.AppendPingresp(nil), "\xD0\x00"},
		{packet.AppendDisconnect(nil, v311, packet.ServerBusy, nil), ""},
		{packet.AppendDisconnect(nil, v5, packet.ServerBusy, nil), "\xE0\x02\x89\x00"},
	} {
		if string(c.got) != c.want {
			t.Errorf("case %d: got %x, want %x", i, c.got, c.want)
		}
	}
	for _, n := range []int{0, 119, 120, 16375, 16376, 1<<21 - 9, 1<<21 - 8} {
		if got, want := head.Size(v5, n), len(head.Append(nil, v5, n))+n; got != want {
			t.Errorf("Size with a payload of %d bytes is %d, want %d", n, got, want)
		}
	}
}

func TestPublishAllocatesNothing(t *testing.T) {
	raw := Message{Topic: "hall/é", QoS: 1, ID: 1, Payload: "21.5", Properties: User("a", "b").AppendInt(packet.TopicAlias, 1)}.Encode(v5)
	var p packet.Packet
	out := make([]byte, 0, 100)
	if n := testing.AllocsPerRun(10, func() {
		if _, _, err := packet.Next(raw, v5, limit, &p); err != nil {
			t.Fatal(err)
		}
		head := packet.PublishHead{QoS: p.QoS, ID: p.ID, Topic: p.Topic, Properties: p.Properties}
		head.Append(out, v5, len(p.Payload))
	}); n != 0 {
		t.Errorf("reading and writing a PUBLISH takes %v allocations", n)
	}
}

// FuzzNext checks that a packet's result does not depend on how it arrives, and that a PUBLISH that
// Next accepts can be forwarded to a strict client.
func FuzzNext(f *testing.F) {
	for _, c := range cases {
		f.Add(c.packet, uint8(c.v))
	}
	f.Fuzz(func(t *testing.T, raw []byte, level uint8) {
		v := packet.Version(level)
		if v.String() == "" {
			v = 0
		}
		var p, piecewise packet.Packet
		n, need, err := packet.Next(raw, v, limit, &p)
		if n > min(len(raw), limit) || need > limit || n == 0 && err == nil && need <= len(raw) {
			t.Fatalf("Next of %d bytes = %d, %d, %v", len(raw), n, need, err)
		}
		for have := 0; have <= len(raw); {
			m, more, again := packet.Next(raw[:have], v, limit, &piecewise)
			if more == 0 {
				if m != n || !reflect.DeepEqual(again, err) || !reflect.DeepEqual(p, piecewise) {
					t.Fatalf("in pieces: %d, %v, %+v; at once: %d, %v, %+v", m, again, piecewise, n, err, p)
				}
				break
			}
			if more <= have || n > 0 && more > n {
				t.Fatalf("with %d bytes of %d, Next needs %d", have, n, more)
			}
			have = more
		}
		switch {
		case n == 0:
		case p.Type == packet.Subscribe, p.Type == packet.Unsubscribe:
			for filter := range p.Filters() {
				if !mqttspec.ValidString(filter) {
					t.Fatalf("Next accepted the filter %q", filter)
				}
			}
		case p.Type == packet.Publish:
			if _, aliased := p.Properties.Int(packet.TopicAlias); aliased {
				return
			}
			head := packet.PublishHead{QoS: p.QoS, Dup: p.Dup, Retain: p.Retain, ID: p.ID, Topic: p.Topic, Properties: p.Properties}
			out := append(head.Append(nil, v, len(p.Payload)), p.Payload...)
			got, err := Read(bufio.NewReader(bytes.NewReader(out)), v)
			if err != nil || v == v5 && !bytes.Equal(got.Encode(v), raw[:n]) || !strings.HasSuffix(string(raw[:n]), got.Payload) {
				t.Fatalf("the client read %+v, %v", got, err)
			}
		}
	})
}
