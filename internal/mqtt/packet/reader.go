package packet

import (
	"bytes"
	"encoding/binary"
	"unicode/utf8"

	"petiole/internal/nats/mqttspec"
)

var (
	errShort    = &Error{MalformedPacket, "a field runs past the end of the packet"}
	errVarint   = &Error{MalformedPacket, "a variable-length integer has more bytes than it may"}
	errString   = &Error{MalformedPacket, "a string is not UTF-8, or contains U+0000"}
	errWildcard = &Error{TopicNameInvalid, "the topic name contains + or #, which only filters may"}
	errZeroID   = &Error{ProtocolError, "the packet identifier is 0"}
)

// reader takes fields from the front of a packet's body. It keeps the first error, and returns
// zeros after it, so that a caller checks once at the end.
type reader struct {
	rest []byte
	err  *Error
}

// fail records err, unless it is nil or an earlier error exists.
func (r *reader) fail(err *Error) {
	if err != nil && r.err == nil {
		r.rest, r.err = nil, err
	}
}

func (r *reader) take(n int) []byte {
	if n > len(r.rest) {
		r.fail(errShort)
		return nil
	}
	field := r.rest[:n:n]
	r.rest = r.rest[n:]
	return field
}

func (r *reader) byte() byte {
	if b := r.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (r *reader) uint16() uint16 {
	if b := r.take(2); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

func (r *reader) varint() int {
	value, n, err := varint(r.rest, true)
	if n == 0 {
		r.fail(err)
		r.fail(errShort)
	}
	r.take(n)
	return value
}

func (r *reader) binary() []byte { return r.take(int(r.uint16())) }

func (r *reader) string() []byte {
	s := r.binary()
	if !mqttspec.ValidString(s) {
		r.fail(errString)
	}
	return s
}

// topicName reads a string without wildcards. It may be empty.
func (r *reader) topicName() []byte {
	name := r.binary()
	var found byte
	for _, c := range name {
		found |= needsCheck[c]
	}
	switch {
	case found == 0:
	case !mqttspec.ValidString(name):
		r.fail(errString)
	case hasWildcard(name):
		r.fail(errWildcard)
	}
	return name
}

// needsCheck is 1 for the bytes that can make a topic name invalid. Most names have none of them.
var needsCheck = func() (table [256]byte) {
	for c := range table {
		if c == 0 || c == '+' || c == '#' || c >= utf8.RuneSelf {
			table[c] = 1
		}
	}
	return table
}()

func (r *reader) packetID() uint16 {
	id := r.uint16()
	if id == 0 {
		r.fail(errZeroID)
	}
	return id
}

// varint decodes a variable-length integer of n bytes. n is 0 if buf ends before the integer does.
// Only MQTT 5 demands the shortest form.
func varint(buf []byte, shortest bool) (value, n int, err *Error) {
	for i, b := range buf {
		value |= int(b&0x7F) << (7 * i)
		tooLong := i == 3 && b >= 0x80
		padded := i > 0 && b == 0
		if tooLong || (shortest && padded) {
			return 0, 0, errVarint
		}
		if b < 0x80 {
			return value, i + 1, nil
		}
	}
	return 0, 0, nil
}

func hasWildcard(name []byte) bool { return bytes.ContainsAny(name, "+#") }
