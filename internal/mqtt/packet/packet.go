// Package packet is the server's side of the wire format of MQTT 3.1, 3.1.1 and 5. [Next] reads
// what a client sends, and the Append functions write what a server sends. client.go has the
// client's side, for bridges.
//
// The package keeps no state and copies nothing: the slices of a [Packet] point into the buffer that
// it was read from. Next checks every rule that one packet can break by itself, except the syntax
// of topic filters, which is the business of package topic.
package packet

import (
	"encoding/binary"
	"iter"
	"strconv"
)

// Version is the protocol level that a client names in CONNECT. It is zero before that.
type Version uint8

// The versions of MQTT.
const (
	V31  Version = 3
	V311 Version = 4
	V5   Version = 5
)

// String returns "3.1", "3.1.1" or "5", and "" for any other level.
func (v Version) String() string {
	switch v {
	case V31:
		return "3.1"
	case V311:
		return "3.1.1"
	case V5:
		return "5"
	}
	return ""
}

// Type is the kind of a packet: the upper four bits of its first byte.
type Type uint8

// The types of packets.
const (
	Connect Type = iota + 1
	Connack
	Publish
	Puback
	Pubrec
	Pubrel
	Pubcomp
	Subscribe
	Suback
	Unsubscribe
	Unsuback
	Pingreq
	Pingresp
	Disconnect
	Auth
)

var typeNames = [...]string{
	Connect: "CONNECT", Connack: "CONNACK", Publish: "PUBLISH", Puback: "PUBACK", Pubrec: "PUBREC",
	Pubrel: "PUBREL", Pubcomp: "PUBCOMP", Subscribe: "SUBSCRIBE", Suback: "SUBACK",
	Unsubscribe: "UNSUBSCRIBE", Unsuback: "UNSUBACK", Pingreq: "PINGREQ", Pingresp: "PINGRESP",
	Disconnect: "DISCONNECT", Auth: "AUTH",
}

// String returns the standard's name of the type.
func (t Type) String() string {
	if t < Connect || t > Auth {
		return "type " + strconv.Itoa(int(t))
	}
	return typeNames[t]
}

// Packet is one packet from a client. Fields that its type does not have are zero.
type Packet struct {
	Type Type
	// QoS, Dup and Retain are the flags of a PUBLISH.
	QoS         uint8
	Dup, Retain bool
	// Reason is that of an acknowledgement, a DISCONNECT or an AUTH. It is Success before MQTT 5.
	Reason Reason
	// ID is the packet identifier. It is never zero in a packet that has one.
	ID uint16
	// Topic is the topic name of a PUBLISH. It is valid, or empty if Properties has a topic alias.
	Topic []byte
	// Payload is the message of a PUBLISH. SUBSCRIBE and UNSUBSCRIBE keep their list here: read it
	// with Filters.
	Payload []byte
	// Properties is empty before MQTT 5.
	Properties Properties
	// Connect has the fields of a CONNECT. Next also sets it when it refuses a CONNECT whose version
	// it knows, so that the server can answer in that version.
	Connect *ConnectFields
}

// ConnectFields is the content of a CONNECT, apart from its properties.
type ConnectFields struct {
	Version Version
	// Bridge is set if the client has declared itself a broker, by the highest bit of the protocol
	// level. That is mosquitto's extension.
	Bridge bool
	// CleanStart is called Clean Session before MQTT 5.
	CleanStart bool
	// KeepAlive is in seconds. Zero turns it off.
	KeepAlive uint16
	// ClientID is empty if the server must assign one.
	ClientID []byte
	// Username and Password are nil if they are absent.
	Username, Password []byte
	// Will is nil if the client has none.
	Will *Will
}

// Will is the message that the server publishes when it loses a client.
type Will struct {
	QoS    uint8
	Retain bool
	// Topic is a valid topic name.
	Topic, Payload []byte
	Properties     Properties
}

// Options is the byte that follows a filter in SUBSCRIBE. Before MQTT 5 it holds only the QoS.
type Options uint8

// QoS returns the highest QoS at which the client wants messages.
func (o Options) QoS() uint8 { return uint8(o & 3) }

// NoLocal reports whether the client declines its own messages.
func (o Options) NoLocal() bool { return o&4 != 0 }

// RetainAsPublished reports whether live messages keep their RETAIN flag.
func (o Options) RetainAsPublished() bool { return o&8 != 0 }

// SendsRetained reports whether the SUBSCRIBE asks for retained messages. existed says whether the
// session already had a subscription with this filter.
func (o Options) SendsRetained(existed bool) bool {
	handling := o >> 4 & 3
	return handling == 0 || handling == 1 && !existed
}

// Filters yields the topic filters of a SUBSCRIBE or UNSUBSCRIBE that Next has accepted, in order.
// There is at least one. The options are zero for UNSUBSCRIBE.
func (p *Packet) Filters() iter.Seq2[[]byte, Options] {
	return func(yield func([]byte, Options) bool) {
		for rest := p.Payload; len(rest) > 0; {
			end := 2 + int(binary.BigEndian.Uint16(rest))
			filter, options := rest[2:end:end], Options(0)
			if p.Type == Subscribe {
				options = Options(rest[end])
				end++
			}
			rest = rest[end:]
			if !yield(filter, options) {
				return
			}
		}
	}
}
