package mqtttest

import (
	"encoding/binary"
	"slices"

	"petiole/internal/mqtt/packet"
)

// Raw builds a packet from its first byte and the parts of its body. It checks nothing.
func Raw(first byte, body ...[]byte) []byte {
	rest := slices.Concat(body...)
	return append(binary.AppendUvarint([]byte{first}, uint64(len(rest))), rest...)
}

// Uint16 encodes a two-byte integer.
func Uint16(n uint16) []byte { return binary.BigEndian.AppendUint16(nil, n) }

// String encodes a string or binary data.
func String(s string) []byte { return append(Uint16(uint16(len(s))), s...) }

// List encodes properties with their length. It returns nothing before MQTT 5.
func List(v packet.Version, props packet.Properties) []byte {
	if v != packet.V5 {
		return nil
	}
	return append(binary.AppendUvarint(nil, uint64(len(props))), props...)
}

// Int returns a list with one number or flag. Its Append methods add more.
func Int(id packet.PropertyID, value uint32) packet.Properties {
	return packet.Properties{}.AppendInt(id, value)
}

// Text returns a list with one string or binary data.
func Text(id packet.PropertyID, value string) packet.Properties {
	return packet.Properties{}.AppendString(id, value)
}

// User returns a list of user properties, given as name, value, name, value and so on.
func User(pairs ...string) (props packet.Properties) {
	for pair := range slices.Chunk(pairs, 2) {
		props = props.AppendUser([]byte(pair[0]), []byte(pair[1]))
	}
	return props
}

// Connect is a CONNECT. Its zero value asks for a clean start with an assigned client ID.
type Connect struct {
	ClientID string
	// Resume clears the flag Clean Start, or Clean Session. In MQTT 5 the session outlives the
	// connection only if Properties has a session expiry.
	Resume    bool
	Bridge    bool // sets the highest bit of the protocol level
	KeepAlive uint16
	// Username and Password are sent unless they are empty.
	Username, Password string
	Will               *Message
	Properties         packet.Properties
}

// Encode returns the packet's bytes.
func (c Connect) Encode(v packet.Version) []byte {
	name, flags, payload := "MQTT", bit(!c.Resume, 0x02), String(c.ClientID)
	if v == packet.V31 {
		name = "MQIsdp"
	}
	if w := c.Will; w != nil {
		flags |= 0x04 | w.QoS<<3 | bit(w.Retain, 0x20)
		payload = slices.Concat(payload, List(v, w.Properties), String(w.Topic), String(w.Payload))
	}
	if c.Username != "" {
		flags, payload = flags|0x80, append(payload, String(c.Username)...)
	}
	if c.Password != "" {
		flags, payload = flags|0x40, append(payload, String(c.Password)...)
	}
	level := byte(v) | bit(c.Bridge, 0x80)
	return Raw(0x10, String(name), []byte{level, flags}, Uint16(c.KeepAlive), List(v, c.Properties), payload)
}

// Message is a PUBLISH in either direction, or a will.
type Message struct {
	Topic, Payload string
	QoS            uint8
	Retain, Dup    bool
	ID             uint16
	Properties     packet.Properties
}

// Encode returns the packet's bytes.
func (m Message) Encode(v packet.Version) []byte {
	var id []byte
	if m.QoS > 0 {
		id = Uint16(m.ID)
	}
	first := 0x30 | bit(m.Dup, 8) | m.QoS<<1 | bit(m.Retain, 1)
	return Raw(first, String(m.Topic), id, List(v, m.Properties), []byte(m.Payload))
}

// Options of a subscription in MQTT 5. Add them to the QoS.
const (
	NoLocal           packet.Options = 0x04
	RetainAsPublished packet.Options = 0x08
	RetainedIfNew     packet.Options = 0x10
	NoRetained        packet.Options = 0x20
)

// Filter is one entry of a SUBSCRIBE.
type Filter struct {
	Filter  string
	Options packet.Options
}

// Subscribe encodes a SUBSCRIBE.
func Subscribe(v packet.Version, id uint16, props packet.Properties, filters ...Filter) []byte {
	body := [][]byte{Uint16(id), List(v, props)}
	for _, f := range filters {
		body = append(body, String(f.Filter), []byte{byte(f.Options)})
	}
	return Raw(0x82, body...)
}

// Unsubscribe encodes an UNSUBSCRIBE.
func Unsubscribe(v packet.Version, id uint16, filters ...string) []byte {
	body := [][]byte{Uint16(id), List(v, nil)}
	for _, f := range filters {
		body = append(body, String(f))
	}
	return Raw(0xA2, body...)
}

// Ack encodes a PUBACK, PUBREC, PUBREL or PUBCOMP. Only MQTT 5 allows a reason other than Success.
func Ack(t packet.Type, id uint16, reason packet.Reason) []byte {
	first := byte(t)<<4 | bit(t == packet.Pubrel, 2)
	if reason == packet.Success {
		return Raw(first, Uint16(id))
	}
	return Raw(first, Uint16(id), []byte{byte(reason)})
}

// Disconnect encodes a DISCONNECT. Only MQTT 5 allows properties, or a reason other than Success.
func Disconnect(reason packet.Reason, props packet.Properties) []byte {
	if reason == packet.Success && props == nil {
		return Raw(0xE0)
	}
	return Raw(0xE0, []byte{byte(reason)}, List(packet.V5, props))
}

func bit(set bool, mask byte) byte {
	if set {
		return mask
	}
	return 0
}
