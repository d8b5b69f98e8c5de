package mqtt

import (
	"bytes"
	"strconv"

	"petiole/internal/base/escape"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/stream"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/mqttspec"
	"petiole/internal/nats/topic"
	"petiole/internal/nats/wire"
)

// This file writes the flags and properties of a PUBLISH as NATS headers, and reads them back. NATS
// clients can write the same headers, so the reader trusts none.

// appendHeader appends the header block for a PUBLISH to dst, or nothing if it needs none. origin is
// empty, or comes from originHeaders.
func appendHeader(dst []byte, p *packet.Packet, origin string) []byte {
	const first = "NATS/1.0\r\n"
	b := append(dst, first...)
	if p.QoS > 0 {
		b = appendNumber(b, mqttheader.QoS, uint32(p.QoS))
		b = append(b, origin...)
	}
	if p.Retain {
		b = appendNumber(b, mqttheader.Retain, 1)
	}
	for prop := range p.Properties.All() {
		switch prop.ID {
		case packet.PayloadFormat:
			b = appendNumber(b, mqttheader.Format, prop.Int)
		case packet.MessageExpiry:
			b = appendNumber(b, mqttheader.Expiry, prop.Int)
		case packet.ContentType:
			b = appendText(b, mqttheader.ContentType, prop.Value)
		case packet.ResponseTopic:
			b = appendText(b, mqttheader.Response, prop.Value)
		case packet.CorrelationData:
			b = appendText(b, mqttheader.Correlation, prop.Value)
		case packet.UserProperty:
			b = appendUser(b, prop.Name, prop.Value)
		default: // the topic alias and the will's delay concern only this connection
		}
	}
	if len(b) == len(dst)+len(first) {
		return b[:len(dst)]
	}
	return append(b, "\r\n"...)
}

// originHeaders returns the lines by which a persistent session knows its own messages. home may be empty.
func originHeaders(clientID, home string) string {
	b := appendText(nil, mqttheader.Origin, []byte(mqttsession.Origin(clientID)))
	if home != "" {
		b = appendText(b, mqttheader.Home, []byte(home))
	}
	return string(b)
}

func appendNumber(b []byte, key string, n uint32) []byte {
	b = append(b, key...)
	b = append(b, ": "...)
	b = strconv.AppendUint(b, uint64(n), 10)
	return append(b, "\r\n"...)
}

func appendText(b []byte, key string, value []byte) []byte {
	b = append(b, key...)
	b = append(b, ": "...)
	b = wire.AppendEscaped(b, value, '%')
	return append(b, "\r\n"...)
}

func appendUser(b, name, value []byte) []byte {
	if plainHeader(name, value) {
		b = append(b, name...)
		b = append(b, ": "...)
		b = append(b, value...)
		return append(b, "\r\n"...)
	}
	b = append(b, mqttheader.Property+": "...)
	b = wire.AppendEscaped(b, name, '=')
	b = append(b, '=')
	b = wire.AppendEscaped(b, value, '%')
	return append(b, "\r\n"...)
}

// plainHeader reports whether a user property survives as a header, and means nothing to a server or a client library.
func plainHeader(name, value []byte) bool {
	forServers := wire.HasPrefixFold(name, mqttheader.Prefix) || wire.HasPrefixFold(name, "Nats-") || wire.HasPrefixFold(name, "Petiole-")
	if len(name) == 0 || forServers {
		return false
	}
	if string(name) == "Status" || string(name) == "KV-Operation" { // libraries would see a control message, or a deleted key
		return false
	}
	for _, c := range name {
		if c <= ' ' || c > '~' || bytes.IndexByte([]byte(`"(),/:;<=>?@[\]{}`), c) >= 0 { // clients refuse what HTTP refuses
			return false
		}
	}
	for _, c := range value {
		if c < ' ' || c == 0x7F {
			return false
		}
	}
	return len(bytes.TrimSpace(value)) == len(value)
}

// headerQoS returns the QoS of the message with this header block.
func headerQoS(header []byte) uint8 {
	value, _ := wire.HeaderValue(header, mqttheader.QoS)
	return parseQoS(value)
}

func parseQoS(value []byte) uint8 {
	if len(value) == 1 && (value[0] == '1' || value[0] == '2') {
		return value[0] - '0'
	}
	return 0
}

// readHeader sets the flags and properties of m from a header block, and returns the Response Topic in
// it. It ignores the values that MQTT cannot carry, and all but the first of a repeated Nmqtt- header.
func (m *message) readHeader(header []byte) (response []byte) {
	var seen uint64
	first := func(id packet.PropertyID) bool {
		was := seen
		seen |= 1 << id
		return seen != was
	}
	const untrusted, qos, retain = 61, 62, 63 // no property has these IDs
	for key, value := range wire.Headers(header) {
		switch string(key) {
		case mqttheader.QoS:
			if first(qos) {
				m.qos = parseQoS(value)
			}
		case mqttheader.Retain:
			if first(retain) {
				m.retain = string(value) == "1"
			}
		case mqttheader.Expiry:
			if n, err := strconv.ParseUint(string(value), 10, 32); err == nil && first(packet.MessageExpiry) {
				m.expires, m.expiry = true, uint32(n)
			}
		case mqttheader.Format:
			if n := parseQoS(value); n <= 1 && first(packet.PayloadFormat) {
				m.props = m.props.AppendInt(packet.PayloadFormat, uint32(n))
			}
		case mqttheader.ContentType:
			value = wire.Unescape(value)
			if validString(value) && first(packet.ContentType) {
				m.props = m.props.AppendBytes(packet.ContentType, value)
			}
		case mqttheader.Correlation:
			value = wire.Unescape(value)
			if len(value) <= mqttspec.MaxString && first(packet.CorrelationData) {
				m.props = m.props.AppendBytes(packet.CorrelationData, value)
			}
		case mqttheader.Response:
			value = wire.Unescape(value)
			if topic.ValidName(value) && first(packet.ResponseTopic) {
				response = value
			}
		case mqttheader.Untrusted:
			first(untrusted)
		case mqttheader.Property:
			name, value, _ := bytes.Cut(value, []byte("="))
			m.addUser(wire.Unescape(name), wire.Unescape(value))
		case stream.HeaderMsgID: // a receiver skips repeats by it, so it must cross whatever its bytes are
			m.addUser(key, []byte(escape.Line(string(value))))
		default:
			if !wire.HasPrefixFold(key, mqttheader.Prefix) {
				m.addUser(key, value)
			}
		}
	}
	if !first(untrusted) {
		return nil
	}
	return response
}

func (m *message) addUser(name, value []byte) {
	if validString(name) && validString(value) {
		m.props = m.props.AppendUser(name, value)
	}
}

func validString(s []byte) bool { return len(s) <= mqttspec.MaxString && mqttspec.ValidString(s) }
