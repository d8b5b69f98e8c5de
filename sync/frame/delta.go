package frame

import (
	"encoding/binary"
	"fmt"

	"petiole/internal/base/varint"
)

// Small contents are delta-encoded against earlier ones on the same stream, because sensor readings
// differ in only a few digits. Both ends keep the same window of recent bytes:
//
//	text  = … earlier content ‖ this content, as far as it is known
//	token = copies (5 bits) literals (3 bits)   31 and 7: a uvarint more follows
//	        literal bytes
//
// A token appends its literals, and then copies bytes from the source offset in the text. The
// source offset advances with each byte appended, so replacing bytes with the same number of bytes
// costs one token. A token of 0 moves the source offset by a signed varint. For each content, the
// source offset starts at the beginning of the previous content.

// Limits of delta encoding, in bytes.
const (
	maxDelta    = 3 << 10 // largest content; encoding adds at most a fifth, which still fits a brief frame
	deltaWindow = 2 << 10 // both ends keep at least this much of the earlier contents
	maxMove     = 1 << 16 // largest move of the source offset
)

// text is the window of recent bytes. It is identical at both ends.
type text struct {
	b    []byte
	last int // offset of the previous content
}

// begin makes room for the next content. It returns the content's offset, and the number of old
// bytes that it dropped. It drops bytes in large steps.
func (t *text) begin() (at, dropped int) {
	if len(t.b) > 2*deltaWindow {
		dropped = min(len(t.b)-deltaWindow, t.last)
		t.b = append(t.b[:0], t.b[dropped:]...)
		t.last -= dropped
	}
	return len(t.b), dropped
}

// end finishes the content that began at offset at.
func (t *text) end(at int) { t.last = at }

// deltaEncoder delta-encodes contents. The zero value is ready to use.
type deltaEncoder struct {
	text
	seen [1 << 11]uint16 // maps the hash of four bytes of the text to the offset just after them
	done int             // the text before this offset has been indexed in seen
}

// If fewer than goodMatch bytes match at the source offset, the encoder looks for a match
// elsewhere. It jumps there only if that match is at least minJump bytes longer.
const (
	goodMatch = 16
	minJump   = 5
)

func deltaHash(b []byte) uint32 { return binary.LittleEndian.Uint32(b) * 2654435761 >> 21 }

// index adds the text before the offset end to the lookup table e.seen.
func (e *deltaEncoder) index(end int) {
	for ; e.done+4 <= end; e.done++ {
		e.seen[deltaHash(e.b[e.done:])] = uint16(e.done + 4)
	}
}

// append appends the encoded content to dst.
func (e *deltaEncoder) append(dst, content []byte) []byte {
	start, dropped := e.begin()
	if dropped > 0 {
		clear(e.seen[:])
		e.done = 0
	}
	from := e.last
	e.b = append(e.b, content...)
	e.index(start)
	lit := start // offset of the first literal byte that has not been written yet
	for at := start; at < len(e.b); {
		n := e.equal(from, at)
		if n < goodMatch && at+4 <= len(e.b) {
			if p := int(e.seen[deltaHash(e.b[at:])]) - 4; p >= 0 {
				if far := e.equal(p, at); far >= n+minJump {
					dst = appendToken(dst, e.b[lit:at], 0)
					dst = binary.AppendVarint(append(dst, 0), int64(p-from))
					lit, from, n = at, p, far
				}
			}
		}
		if n < 2 {
			at, from = at+1, from+1
			continue
		}
		dst = appendToken(dst, e.b[lit:at], n)
		at, from = at+n, from+n
		lit = at
		e.index(at)
	}
	dst = appendToken(dst, e.b[lit:], 0)
	e.end(start)
	return dst
}

// equal returns how many bytes match at the offsets from and at of the text. It returns 0 unless
// the offset from is the smaller one.
func (e *deltaEncoder) equal(from, at int) int {
	n := 0
	for from < at && at+n < len(e.b) && e.b[from+n] == e.b[at+n] {
		n++
	}
	return n
}

// appendToken appends a token that adds the literal bytes and then copies that many bytes of
// earlier text. It appends nothing if there is nothing to add or copy.
func appendToken(dst, literals []byte, copies int) []byte {
	l := len(literals)
	if l == 0 && copies == 0 {
		return dst
	}
	dst = append(dst, byte(min(copies, 31)<<3|min(l, 7)))
	if copies >= 31 {
		dst = binary.AppendUvarint(dst, uint64(copies-31))
	}
	if l >= 7 {
		dst = binary.AppendUvarint(dst, uint64(l-7))
	}
	return append(dst, literals...)
}

// deltaDecoder reverses deltaEncoder. The zero value is ready to use.
type deltaDecoder struct{ text }

// append decodes coded and appends the content to dst.
func (d *deltaDecoder) append(dst, coded []byte) ([]byte, error) {
	start, _ := d.begin()
	from := d.last
	in := varint.NewReader(coded)
	for in.Len() > 0 {
		token := in.Byte()
		if token == 0 {
			if move := in.Int(); move < -maxMove || move > maxMove {
				in.Fail()
			} else {
				from += int(move)
			}
			if in.Failed() || from < 0 || from >= len(d.b) {
				return dst, fmt.Errorf("place in coded content: %w", ErrMalformed)
			}
			continue
		}
		copies, literals := uint64(token>>3), uint64(token&7)
		if copies == 31 {
			copies += min(in.Uint(), maxDelta)
		}
		if literals == 7 {
			literals += min(in.Uint(), maxDelta)
		}
		if in.Failed() || uint64(len(d.b)-start)+copies+literals > maxDelta || literals > uint64(in.Len()) {
			return dst, fmt.Errorf("coded content: %w", ErrMalformed)
		}
		d.b = append(d.b, in.Take(literals)...)
		from += int(literals)
		if copies > 0 && from >= len(d.b) {
			return dst, fmt.Errorf("place in coded content: %w", ErrMalformed)
		}
		for range copies { // byte by byte, because source and destination may overlap
			d.b = append(d.b, d.b[from])
			from++
		}
	}
	d.end(start)
	return append(dst, d.b[start:]...), nil
}
