// Package stamp has the short form of a header block that ends with the four lines of a message's origin. A store
// keeps this stamp in place of the text, which is about 135 bytes, and builds the text when the message is read.
//
//	growth    1 byte: by how much the text is longer than the stamp
//	edge      these three each follow their length, a uvarint
//	stream
//	lines     the message's own, between the block's first line and the origin
//	sequence  uvarint
//	time      varint, relative to the message's
//
// The numbers come last, so that all before them compresses as one match. Each message has a whole stamp, so
// its record can move or be salvaged alone. The text is part of the store's format: a stamp must expand to the
// same bytes for ever.
package stamp

import (
	"encoding/binary"
	"slices"

	"petiole/internal/base/varint"
	"petiole/storage"
)

// FirstLine begins each header block that can be stamped.
const FirstLine = "NATS/1.0\r\n"

// maxSlab bounds the memory that stamps share, in bytes.
const maxSlab = 8 << 10

// Stamper stamps the messages from one stream of one edge.
type Stamper struct {
	names []byte // as in a stamp
	text  int    // the length of a text without lines, sequence and fraction of a second
	slab  []byte // unused memory for stamps
}

// NewStamper returns the stamper for those names.
func NewStamper(edge, stream string) *Stamper {
	names := append(binary.AppendUvarint(nil, uint64(len(edge))), edge...)
	names = append(binary.AppendUvarint(names, uint64(len(stream))), stream...)
	return &Stamper{names: names, text: len(FirstLine) + originFixed + len(edge) + len(stream)}
}

// Stamp replaces the header of m, whose time must not change afterwards. lines are the message's own, and seq
// and at its origin's sequence and time. Up to share stamps, from this one on, may share an allocation.
func (s *Stamper) Stamp(m *storage.Message, lines []byte, seq uint64, at int64, share int) {
	if most := 1 + len(s.names) + len(lines) + 3*binary.MaxVarintLen64; len(s.slab) < most {
		s.slab = make([]byte, most*max(min(share, maxSlab/most), 1))
	}
	b := append(s.slab[:1], s.names...)
	b = append(binary.AppendUvarint(b, uint64(len(lines))), lines...)
	b = binary.AppendVarint(binary.AppendUvarint(b, seq), at-m.Time)
	b[0] = byte(s.text + len(lines) + digits(seq) + fractionLen(at) - len(b))
	s.slab = s.slab[len(b):]
	m.Header, m.Stamped = slices.Clip(b), true
}

// Expander turns stamps into text. The zero value is ready.
type Expander struct {
	room  []byte // unused memory for texts
	clock Clock
}

// Expand gives a stamped message its header as text. It reports false if the stamp is malformed.
func (x *Expander) Expand(m *storage.Message) bool {
	n, r := m.HeaderLen(), varint.NewReader(m.Header)
	r.Byte()
	edge, stream, lines, seq, at := r.Bytes(), r.Bytes(), r.Bytes(), r.Uint(), m.Time+r.Int()
	if r.Failed() || r.Len() > 0 {
		return false
	}
	if len(x.room) < n {
		x.room = make([]byte, n)
	}
	text := append(append(x.room[:0:n], FirstLine...), lines...)
	m.Header, m.Stamped = AppendOrigin(text, &x.clock, edge, stream, seq, at), false
	x.room = x.room[n:]
	return len(m.Header) == n
}

// Expand expands the stamped ones among msgs, into one allocation. It stops at a malformed stamp, and returns
// that message's index, or else len(msgs).
func Expand(msgs []storage.Message) int {
	size := 0
	for i := range msgs {
		if m := &msgs[i]; m.Stamped {
			size += m.HeaderLen()
		}
	}
	x := Expander{room: make([]byte, size)}
	for i := range msgs {
		if m := &msgs[i]; m.Stamped && !x.Expand(m) {
			return i
		}
	}
	return len(msgs)
}
