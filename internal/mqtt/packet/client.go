package packet

import (
	"bufio"
	"encoding/binary"
	"io"

	"petiole/internal/nats/mqttspec"
)

// This file is the client's side, as far as a bridge needs it: MQTT 3.1.1 and 5, without wills.

// AppendConnect appends a CONNECT. It ignores the fields Bridge and Will, and leaves out an empty name or password.
func AppendConnect(dst []byte, c *ConnectFields, props Properties) []byte {
	var flags byte
	if c.CleanStart {
		flags |= connectCleanStart
	}
	payload := appendString(nil, c.ClientID)
	if len(c.Username) > 0 {
		flags |= connectUsername
		payload = appendString(payload, c.Username)
	}
	if len(c.Password) > 0 {
		flags |= connectPassword
		payload = appendString(payload, c.Password)
	}
	head := append(appendString(nil, "MQTT"), byte(c.Version), flags)
	head = binary.BigEndian.AppendUint16(head, c.KeepAlive)
	if c.Version == V5 {
		head = appendProperties(head, props)
	}
	dst = appendFixedHeader(dst, Connect, 0, len(head)+len(payload))
	return append(append(dst, head...), payload...)
}

// AppendFilters appends a SUBSCRIBE with the same options for each filter, or an UNSUBSCRIBE.
func AppendFilters(dst []byte, v Version, t Type, id uint16, filters []string, options Options) []byte {
	body := binary.BigEndian.AppendUint16(nil, id)
	if v == V5 {
		body = appendProperties(body, nil)
	}
	for _, filter := range filters {
		body = appendString(body, filter)
		if t == Subscribe {
			body = append(body, byte(options))
		}
	}
	return append(appendFixedHeader(dst, t, 2, len(body)), body...)
}

// AppendEmpty appends a PINGREQ, or a client's normal DISCONNECT.
func AppendEmpty(dst []byte, t Type) []byte { return appendFixedHeader(dst, t, 0, 0) }

// FromServer is one packet from a server. Payload has the results of a SUBACK, one byte for each filter.
type FromServer struct {
	Packet
	SessionPresent bool
	Cut            bool // the payload is too long, and lacks its end
}

// connackReasons translates the return codes of MQTT 3.
var connackReasons = [...]Reason{Success, UnsupportedVersion, ClientIDInvalid, ServerUnavailable, BadCredentials, NotAuthorized}

// ReadFromServer reads one packet. It may cut a payload that exceeds maxPayload.
// An error is an [*Error], or that of src.
func ReadFromServer(src *bufio.Reader, v Version, maxPayload int) (*FromServer, error) {
	first, err := src.ReadByte()
	if err != nil {
		return nil, err
	}
	p := &FromServer{Type: Type(first >> 4)}
	flags := first & 0x0F
	isAnswer := flags == 0 && p.Type.in(1<<Connack|1<<Puback|1<<Pubrec|1<<Pubcomp|1<<Suback|1<<Unsuback|1<<Pingresp|1<<Disconnect)
	isRelease := flags == 2 && p.Type == Pubrel
	if !isAnswer && !isRelease && p.Type != Publish {
		return nil, errorf(ProtocolError, "a packet begins with the byte 0x%02X", first)
	}
	const longestHead = 2 + mqttspec.MaxString + 2 + 4*mqttspec.MaxString // topic, identifier, and more properties than brokers pass on
	body, cut, err := readBody(src, longestHead+maxPayload+1)
	if err != nil {
		return nil, err
	}
	p.Cut = cut
	r := reader{rest: body}
	switch p.Type {
	case Publish:
		r.publish(&p.Packet, flags, v)
	case Puback, Pubrec, Pubrel, Pubcomp:
		p.ID = r.packetID()
		r.outcome(&p.Packet, v)
	case Disconnect:
		r.outcome(&p.Packet, v)
	case Connack:
		r.connack(p, v)
	case Suback, Unsuback:
		p.ID = r.packetID()
		if v == V5 {
			p.Properties = r.take(r.varint())
		}
		p.Payload = r.rest
	}
	if r.err != nil {
		return nil, r.err
	}
	return p, nil
}

// readBody reads the length and the body of a packet. It discards all but the first n bytes.
func readBody(src *bufio.Reader, n int) (body []byte, cut bool, _ error) {
	var digits []byte
	for {
		digit, err := src.ReadByte()
		if err != nil {
			return nil, false, err
		}
		digits = append(digits, digit)
		length, width, bad := varint(digits, false)
		if bad != nil {
			return nil, false, bad
		}
		if width == 0 {
			continue
		}
		body = make([]byte, min(length, n))
		if _, err := io.ReadFull(src, body); err != nil {
			return nil, false, err
		}
		_, err = src.Discard(length - len(body))
		return body, length > n, err
	}
}

func (r *reader) connack(p *FromServer, v Version) {
	p.SessionPresent = r.byte()&1 != 0
	switch code := r.byte(); {
	case v == V5 && len(r.rest) == 0 && !Reason(code).Failed(): // an older server answers in its own version
		p.Reason = UnsupportedVersion
	case v == V5 && len(r.rest) == 0:
		p.Reason = Reason(code)
	case v == V5:
		p.Reason = Reason(code)
		p.Properties = r.take(r.varint())
	case int(code) < len(connackReasons):
		p.Reason = connackReasons[code]
	default:
		p.Reason = UnspecifiedError
	}
}
