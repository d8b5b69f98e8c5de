package mqttclients

import (
	"bytes"
	"flag"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	paho5packets "github.com/eclipse/paho.golang/packets"
	paho3packets "github.com/eclipse/paho.mqtt.golang/packets"

	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/mqttspec"
)

// This file compares our codec with Paho's two codecs on random packets.

var (
	packetsFlag = flag.Int("packets", 600, "number of random packets for each version and direction")
	seedFlag    = flag.Uint64("seed", 1, "seed of the random packets")
)

// eachPacket calls test for each version, as often as -packets says.
func eachPacket(t *testing.T, test func(*testing.T, draw)) {
	for _, v := range []packet.Version{packet.V31, packet.V311, packet.V5} {
		t.Run(v.String(), func(t *testing.T) {
			d := draw{rand.New(rand.NewPCG(*seedFlag, uint64(v))), v}
			for range *packetsFlag {
				test(t, d)
			}
		})
	}
}

func TestPahoReadsOurPackets(t *testing.T) {
	eachPacket(t, func(t *testing.T, d draw) {
		raw, want := d.fromServer()
		got, err := readByPaho(raw, d.v)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("Paho reads %.200x\nas   %+v (%v)\nwant %+v", raw, got, err, want)
		}
	})
}

// Each of Paho's packets is also read with a few bytes changed. We check more rules than Paho does,
// so we may refuse such a packet. If we accept it, Paho must read the same.
func TestWeReadPahosPackets(t *testing.T) {
	var accepted, refused int
	eachPacket(t, func(t *testing.T, d draw) {
		var out bytes.Buffer
		var want content
		if d.v == packet.V5 {
			p := d.fromPaho5()
			_, err := p.WriteTo(&out)
			check(t, err)
			want = ofPaho5(p)
		} else {
			p := d.fromPaho3()
			check(t, p.Write(&out))
			want = ofPaho3(p)
		}
		raw := out.Bytes()
		got, n, err := readByUs(raw, d.v)
		if err != nil || n != len(raw) || !reflect.DeepEqual(got, want) {
			t.Fatalf("we read %d bytes of %.200x\nas   %+v (%v)\nwant %+v", n, raw, got, err, want)
		}

		for range 4 {
			changed := d.damage(raw)
			got, n, _ := readByUs(changed, d.v)
			if n == 0 || beyondPaho(got, changed[:n], d.v) {
				refused++
				continue
			}
			accepted++
			if want, err := readByPaho(changed[:n], d.v); err != nil || !reflect.DeepEqual(got, want) {
				t.Fatalf("we read %.200x\nas      %+v\nPaho as %+v (%v)", changed[:n], got, want, err)
			}
		}
	})
	t.Logf("of the changed packets %d were compared, and %d were not", accepted, refused)
	if accepted == 0 {
		t.Error("no changed packet was compared")
	}
}

// beyondPaho reports whether the standard allows a packet that Paho cannot read.
func beyondPaho(c content, raw []byte, v packet.Version) bool {
	switch c.Type {
	case packet.Connect: // MQTT 3.1 may omit a name or password that its flags announce
		_, after, old := bytes.Cut(raw, []byte("MQIsdp\x03"))
		return old && (after[0]&0x80 != 0 && c.Username == "" || after[0]&0x40 != 0 && c.Password == "")
	case packet.Disconnect: // without a reason code
		return v == packet.V5 && len(raw) == 2
	case packet.Unsubscribe: // Paho stops at an empty filter, which package topic refuses later
		return v != packet.V5 && slices.Contains(c.Filters, "")
	}
	return false
}

// draw makes random packets of one version.
type draw struct {
	*rand.Rand
	v packet.Version
}

func oneOf[T any](d draw, values ...T) T { return values[d.IntN(len(values))] }

func (d draw) flag() bool { return d.IntN(2) == 0 }
func (d draw) qos() byte  { return byte(d.IntN(3)) }
func (d draw) id() uint16 { return oneOf(d, 1, 0xFF, 0x100, 0xFFFF, uint16(1+d.IntN(0xFFFF))) }

// size is mostly small. Otherwise it is near a length whose encoding takes one more byte.
func (d draw) size() int {
	if d.IntN(40) == 0 {
		return oneOf(d, 1<<14, 1<<14, mqttspec.MaxString) - d.IntN(24)
	}
	return oneOf(d, 0, 0, 0, 104) + d.IntN(24)
}

func (d draw) binary() []byte {
	b := make([]byte, d.size())
	for i := range b[:min(len(b), 128)] {
		b[i] = byte(d.Uint32())
	}
	return b
}

// text returns a string that is also a valid topic name.
func (d draw) text() string {
	n, s := max(d.size(), 1), ""
	for len(s) < min(n-4, 24) {
		s += oneOf(d, "a", "/", ".", " ", "$", "*", "\r\n", "\x7F", "ü", "\uFEFF", "𝄞")
	}
	return s + strings.Repeat("z", n-len(s))
}

func (d draw) filter() string { return oneOf(d, d.text(), "#", "+/a/#", "a/+") }

// reason returns a reason code that a packet of type t may have in MQTT 5.
func (d draw) reason(t packet.Type) packet.Reason {
	for {
		if r := oneOf(d, packet.Success, packet.Reason(d.Uint32())); r.ValidIn(t) {
			return r
		}
	}
}

// damage returns a copy of a packet with one or two bytes changed.
func (d draw) damage(raw []byte) []byte {
	raw = slices.Clone(raw)
	for range 1 + d.IntN(2) {
		b := &raw[d.IntN(min(len(raw), oneOf(d, 16, 256)))]
		*b = oneOf(d, *b+1, *b-1, *b^1<<d.IntN(8), 0, byte(d.Uint32()))
	}
	return raw
}

// properties returns some of the named properties and some user properties, in Paho's form.
func (d draw) properties(ids ...packet.PropertyID) *paho5packets.Properties {
	props := &paho5packets.Properties{}
	if d.v != packet.V5 {
		return props
	}
	for _, id := range ids {
		if d.flag() {
			continue
		}
		switch field := pahoField(props, id).Addr().Interface().(type) {
		case *string:
			*field = d.text()
		case *[]byte:
			*field = d.binary()
		case **byte:
			*field = new(byte(d.IntN(2)))
		case **uint16:
			*field = new(d.id())
		case **uint32:
			*field = new(max(d.Uint32()>>d.IntN(32), 1))
		case **int:
			*field = new(max(d.IntN(mqttspec.MaxLength+1)>>d.IntN(28), 1))
		}
	}
	if props.AuthMethod == "" {
		props.AuthData = nil
	}
	for d.IntN(3) == 0 {
		props.User = append(props.User, paho5packets.User{Key: oneOf(d, "", "unit", d.text()), Value: oneOf(d, "", d.text())})
	}
	return props
}

// ourProperties is properties in our encoding. It also returns what a reader must find.
func (d draw) ourProperties(ids ...packet.PropertyID) (encoded packet.Properties, want []property) {
	want = propertiesOfPaho(d.properties(ids...))
	for _, p := range want {
		switch {
		case p.ID == packet.UserProperty:
			encoded = encoded.AppendUser([]byte(p.Name), []byte(p.Value))
		case p.Value != "":
			encoded = encoded.AppendString(p.ID, p.Value)
		default:
			encoded = encoded.AppendInt(p.ID, p.Int)
		}
	}
	return encoded, want
}

var messageProperties = []packet.PropertyID{packet.PayloadFormat, packet.MessageExpiry, packet.ContentType, packet.ResponseTopic, packet.CorrelationData}

// fromServer encodes a packet with our codec, and returns what a client must read.
func (d draw) fromServer() (raw []byte, c content) {
	c.Type = oneOf(d, packet.Connack, packet.Publish, packet.Publish, packet.Puback, packet.Pubrec, packet.Pubrel, packet.Pubcomp,
		packet.Suback, packet.Unsuback, packet.Pingresp, packet.Disconnect)
	five := d.v == packet.V5
	var props packet.Properties
	switch c.Type {
	case packet.Connack:
		reason, present := d.reason(c.Type), d.flag()
		if c.Reason = byte(reason); !five {
			c.Reason = byte(d.IntN(6))
			reason = []packet.Reason{packet.Success, packet.UnsupportedVersion, packet.ClientIDInvalid, packet.ServerUnavailable, packet.BadCredentials, packet.NotAuthorized}[c.Reason]
		}
		c.SessionPresent = present && reason == packet.Success && d.v != packet.V31
		props, c.Properties = d.ourProperties(packet.SessionExpiry, packet.AssignedClientID, packet.ServerKeepAlive, packet.ResponseInfo,
			packet.ServerReference, packet.ReasonString, packet.ReceiveMaximum, packet.TopicAliasMaximum, packet.MaximumQoS, packet.RetainAvailable,
			packet.MaximumPacketSize, packet.WildcardsAvailable, packet.SubscriptionIDsAllowed, packet.SharedAvailable)
		raw = packet.AppendConnack(nil, d.v, present, reason, props)
	case packet.Publish:
		c.Topic, c.Payload, c.QoS, c.Retain = d.text(), string(d.binary()), d.qos(), d.flag()
		props, c.Properties = d.ourProperties(append(messageProperties, packet.SubscriptionID)...)
		head := packet.PublishHead{QoS: c.QoS, Dup: d.flag(), Retain: c.Retain, ID: d.id(), Topic: []byte(c.Topic), Properties: props}
		if c.QoS > 0 {
			c.ID, c.Dup = head.ID, head.Dup
		}
		raw = append(head.Append(nil, d.v, len(c.Payload)), c.Payload...)
	case packet.Suback, packet.Unsuback:
		results := make([]packet.Reason, 1+d.size()%200)
		for i := range results {
			if results[i] = d.reason(c.Type); five {
				c.Results += string([]byte{byte(results[i])})
			} else if c.Type == packet.Suback {
				c.Results += string([]byte{min(byte(results[i]), 0x80)})
			}
		}
		c.ID = d.id()
		props, c.Properties = d.ourProperties(packet.ReasonString)
		if raw = packet.AppendSuback(nil, d.v, c.ID, results, props); c.Type == packet.Unsuback {
			raw = packet.AppendUnsuback(nil, d.v, c.ID, results, props)
		}
	case packet.Pingresp:
		raw = packet.AppendPingresp(nil)
	case packet.Disconnect:
		if !five {
			return d.fromServer()
		}
		c.Reason = byte(d.reason(c.Type))
		props, c.Properties = d.ourProperties(packet.ReasonString, packet.ServerReference)
		raw = packet.AppendDisconnect(nil, d.v, packet.Reason(c.Reason), props)
	default:
		reason := d.reason(c.Type)
		if c.ID = d.id(); five {
			c.Reason = byte(reason)
		}
		props, c.Properties = d.ourProperties(packet.ReasonString)
		raw = packet.AppendAck(nil, d.v, c.Type, c.ID, reason, props)
	}
	return raw, c
}

var clientTypes = []packet.Type{
	packet.Connect, packet.Connect, packet.Publish, packet.Publish, packet.Puback, packet.Pubrec, packet.Pubrel, packet.Pubcomp,
	packet.Subscribe, packet.Unsubscribe, packet.Pingreq, packet.Disconnect,
}

// fromPaho3 returns a valid packet of an MQTT 3 client.
func (d draw) fromPaho3() paho3packets.ControlPacket {
	whole := paho3packets.NewControlPacket(byte(oneOf(d, clientTypes...)))
	switch p := whole.(type) {
	case *paho3packets.ConnectPacket:
		if p.ProtocolName, p.ProtocolVersion = "MQTT", byte(d.v); d.v == packet.V31 {
			p.ProtocolName = "MQIsdp"
		}
		p.ClientIdentifier, p.CleanSession, p.Keepalive = d.text(), d.flag(), d.id()-1
		if p.WillFlag = d.flag(); p.WillFlag {
			p.WillTopic, p.WillMessage, p.WillQos, p.WillRetain = d.text(), d.binary(), d.qos(), d.flag()
		}
		if p.UsernameFlag = d.flag(); p.UsernameFlag {
			p.Username = d.text()
		}
		if p.PasswordFlag = p.UsernameFlag && d.flag(); p.PasswordFlag {
			p.Password = d.binary()
		}
	case *paho3packets.PublishPacket:
		if p.TopicName, p.Payload, p.Qos, p.Retain = d.text(), d.binary(), d.qos(), d.flag(); p.Qos > 0 {
			p.MessageID, p.Dup = d.id(), d.flag()
		}
	case *paho3packets.SubscribePacket:
		for p.MessageID = d.id(); len(p.Topics) == 0 || d.flag(); {
			p.Topics, p.Qoss = append(p.Topics, d.filter()), append(p.Qoss, d.qos())
		}
	case *paho3packets.UnsubscribePacket:
		for p.MessageID = d.id(); len(p.Topics) == 0 || d.flag(); {
			p.Topics = append(p.Topics, d.filter())
		}
	case *paho3packets.PubackPacket, *paho3packets.PubrecPacket, *paho3packets.PubrelPacket, *paho3packets.PubcompPacket:
		field(p, "MessageID").SetUint(uint64(d.id()))
	}
	return whole
}

// fromPaho5 returns a valid packet of an MQTT 5 client.
func (d draw) fromPaho5() *paho5packets.ControlPacket {
	t := oneOf(d, append(clientTypes, packet.Auth)...)
	whole := paho5packets.NewControlPacket(byte(t))
	switch p := whole.Content.(type) {
	case *paho5packets.Connect:
		p.ClientID, p.CleanStart, p.KeepAlive = oneOf(d, "", d.text()), d.flag(), d.id()-1
		p.Properties = d.properties(packet.SessionExpiry, packet.AuthenticationMethod, packet.AuthenticationData, packet.RequestProblemInfo,
			packet.RequestResponseInfo, packet.ReceiveMaximum, packet.TopicAliasMaximum, packet.MaximumPacketSize)
		if p.WillFlag = d.flag(); p.WillFlag {
			p.WillTopic, p.WillMessage, p.WillQOS, p.WillRetain = d.text(), d.binary(), d.qos(), d.flag()
			p.WillProperties = d.properties(packet.WillDelay) // Paho does not write a will's other properties
		}
		if p.UsernameFlag = d.flag(); p.UsernameFlag {
			p.Username = d.text()
		}
		if p.PasswordFlag = d.flag(); p.PasswordFlag {
			p.Password = d.binary()
		}
	case *paho5packets.Publish:
		if p.Topic, p.Payload, p.QoS, p.Retain = d.text(), d.binary(), d.qos(), d.flag(); p.QoS > 0 {
			p.PacketID, p.Duplicate = d.id(), d.flag()
		}
		if p.Properties = d.properties(append(messageProperties, packet.TopicAlias)...); p.Properties.TopicAlias != nil && d.flag() {
			p.Topic = ""
		}
	case *paho5packets.Subscribe:
		for p.PacketID, p.Properties = d.id(), d.properties(packet.SubscriptionID); len(p.Subscriptions) == 0 || d.flag(); {
			p.Subscriptions = append(p.Subscriptions,
				paho5packets.SubOptions{Topic: d.filter(), QoS: d.qos(), RetainHandling: d.qos(), NoLocal: d.flag(), RetainAsPublished: d.flag()})
		}
	case *paho5packets.Unsubscribe:
		for p.PacketID, p.Properties = d.id(), d.properties(); len(p.Topics) == 0 || d.flag(); {
			p.Topics = append(p.Topics, d.filter())
		}
	case *paho5packets.Disconnect:
		p.ReasonCode, p.Properties = byte(d.reason(t)), d.properties(packet.SessionExpiry, packet.ReasonString)
	case *paho5packets.Auth:
		whole.Flags = 0 // Paho's constructor sets a reserved flag, which its client does not send
		p.ReasonCode, p.Properties = byte(d.reason(t)), d.properties(packet.AuthenticationMethod, packet.AuthenticationData, packet.ReasonString)
	case *paho5packets.Puback, *paho5packets.Pubrec, *paho5packets.Pubrel, *paho5packets.Pubcomp:
		field(p, "PacketID").SetUint(uint64(d.id()))
		field(p, "ReasonCode").SetUint(uint64(d.reason(t)))
		field(p, "Properties").Set(reflect.ValueOf(d.properties(packet.ReasonString)))
	}
	return whole
}
