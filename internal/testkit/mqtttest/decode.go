package mqtttest

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"strings"

	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/mqttspec"
)

// Packet is a packet from the server.
type Packet struct {
	Type packet.Type
	// Message has the identifier and the properties of any packet, and the other fields of a PUBLISH.
	Message
	// Reason is the reason code. In a CONNACK before MQTT 5 it is the return code.
	Reason         packet.Reason
	SessionPresent bool
	// Results has the codes of a SUBACK or an UNSUBACK.
	Results []packet.Reason
	// Size counts all bytes of the packet.
	Size int
}

// BreachError says that the server sent a packet that the standard does not allow.
type BreachError string

func (e BreachError) Error() string { return string(e) }

// Read reads one packet from a server and checks its form.
func Read(r *bufio.Reader, v packet.Version) (Packet, error) {
	first, err := r.ReadByte()
	if err != nil {
		return Packet{}, err
	}
	length, err := binary.ReadUvarint(r)
	if err != nil {
		return Packet{}, err
	}
	if length > mqttspec.MaxLength {
		return Packet{}, BreachError(fmt.Sprintf("the server sent a packet of %d bytes", length))
	}
	body := make([]byte, length)
	if _, err := io.ReadFull(r, body); err != nil {
		return Packet{}, err
	}
	d := decoder{rest: body, v: v}
	p := d.packet(first)
	d.require(len(d.rest) == 0, "bytes after the last field")
	if d.fault != "" {
		return p, BreachError(fmt.Sprintf("the server sent a %v with %s: %02x %.200x", p.Type, d.fault, first, body))
	}
	p.Size = len(binary.AppendUvarint([]byte{first}, length)) + len(body)
	return p, nil
}

type decoder struct {
	rest  []byte
	v     packet.Version
	fault string // the first one
}

func (d *decoder) require(ok bool, fault string) {
	if !ok && d.fault == "" {
		d.fault = fault
	}
}

func (d *decoder) take(n int) []byte {
	if n > len(d.rest) {
		d.require(false, "too few bytes")
		return make([]byte, n)
	}
	field := d.rest[:n:n]
	d.rest = d.rest[n:]
	return field
}

func (d *decoder) uint16() uint16 { return binary.BigEndian.Uint16(d.take(2)) }

func (d *decoder) id() uint16 {
	id := d.uint16()
	d.require(id != 0, "packet identifier 0")
	return id
}

func (d *decoder) packet(first byte) Packet {
	p := Packet{Type: packet.Type(first >> 4)}
	d.require(p.Type == packet.Publish || first&0x0F == bit(p.Type == packet.Pubrel, 2), "wrong flags")
	switch p.Type {
	case packet.Connack:
		flags := d.take(1)[0]
		p.SessionPresent, p.Reason = flags == 1, packet.Reason(d.take(1)[0])
		d.require(flags == 0 || flags == 1 && p.Reason == packet.Success && d.v != packet.V31, "wrong acknowledge flags")
		// A server that refuses the version answers in the form of MQTT 3.1.1.
		if d.v == packet.V5 && (p.Reason != 1 || len(d.rest) > 0) {
			d.require(p.Reason.ValidIn(p.Type), "a wrong reason code")
			p.Properties = d.properties(p.Type)
		} else {
			d.require(p.Reason <= 5, "a wrong return code")
		}
	case packet.Publish:
		d.publish(&p.Message, first)
	case packet.Puback, packet.Pubrec, packet.Pubrel, packet.Pubcomp:
		p.ID = d.id()
		d.outcome(&p)
	case packet.Suback, packet.Unsuback:
		p.ID, p.Properties = d.id(), d.properties(p.Type)
		for _, code := range d.take(len(d.rest)) {
			p.Results = append(p.Results, packet.Reason(code))
			d.require(packet.Reason(code).ValidIn(p.Type) && (d.v == packet.V5 || code <= 0x80), "a wrong result")
		}
		d.require((len(p.Results) > 0) == (p.Type == packet.Suback || d.v == packet.V5), "a wrong number of results")
	case packet.Disconnect:
		d.require(d.v == packet.V5, "a version that has none from the server")
		d.outcome(&p)
	case packet.Pingresp:
	default:
		d.require(false, "a type that it must not send")
	}
	return p
}

func (d *decoder) publish(m *Message, first byte) {
	m.Dup, m.QoS, m.Retain = first&8 != 0, first>>1&3, first&1 != 0
	d.require(m.QoS < 3 && (m.QoS > 0 || !m.Dup), "wrong flags")
	m.Topic = string(d.take(int(d.uint16())))
	d.require(validTopic(m.Topic), "an invalid topic")
	if m.QoS > 0 {
		m.ID = d.id()
	}
	m.Properties = d.properties(packet.Publish)
	m.Payload = string(d.take(len(d.rest)))
}

func validTopic(name string) bool {
	return name != "" && mqttspec.ValidString([]byte(name)) && !strings.ContainsAny(name, "+#")
}

func (d *decoder) outcome(p *Packet) {
	if d.v == packet.V5 && len(d.rest) > 0 {
		p.Reason = packet.Reason(d.take(1)[0])
		d.require(p.Reason.ValidIn(p.Type), "a wrong reason code")
	}
	if len(d.rest) > 0 {
		p.Properties = d.properties(p.Type)
	}
}

// serverProperties lists what a server may send in a packet, besides user properties. Other types
// may have a reason string. PUBLISH lacks the topic alias, because this client accepts none.
var serverProperties = map[packet.Type][]byte{
	packet.Connack:    {0x11, 0x12, 0x13, 0x15, 0x16, 0x1A, 0x1C, 0x1F, 0x21, 0x22, 0x24, 0x25, 0x27, 0x28, 0x29, 0x2A},
	packet.Publish:    {0x01, 0x02, 0x03, 0x08, 0x09, 0x0B},
	packet.Disconnect: {0x1C, 0x1F},
}

func (d *decoder) properties(t packet.Type) packet.Properties {
	if d.v != packet.V5 {
		return nil
	}
	length, n := binary.Uvarint(d.rest)
	if n <= 0 || length > uint64(len(d.rest)) {
		d.require(false, "a wrong length of properties")
		return nil
	}
	list := packet.Properties(d.take(n + int(length))[n:])
	allowed, ok := serverProperties[t]
	if !ok {
		allowed = []byte{byte(packet.ReasonString)}
	}
	var again packet.Properties
	seen := map[packet.PropertyID]bool{}
	for p := range list.All() {
		d.require(p.ID == packet.UserProperty || bytes.IndexByte(allowed, byte(p.ID)) >= 0, "a property that does not belong there")
		d.require(!seen[p.ID] || p.ID == packet.UserProperty || p.ID == packet.SubscriptionID, "a repeated property")
		d.require(p.ID == packet.CorrelationData || mqttspec.ValidString(p.Name) && mqttspec.ValidString(p.Value), "an invalid string")
		d.require(p.ID != packet.ResponseTopic || validTopic(string(p.Value)), "an invalid response topic")
		d.require(p.ID != packet.SubscriptionID || p.Int > 0, "subscription identifier 0")
		seen[p.ID] = true
		switch {
		case p.Name != nil:
			again = again.AppendUser(p.Name, p.Value)
		case p.Value != nil:
			again = again.AppendBytes(p.ID, p.Value)
		default:
			again = again.AppendInt(p.ID, p.Int)
		}
	}
	d.require(bytes.Equal(again, list), "unreadable properties")
	return again
}
