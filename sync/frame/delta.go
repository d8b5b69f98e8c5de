package frame

import (
	"encoding/binary"
	"fmt"

	"petiole/internal/varint"
)

// Small contents are coded against earlier ones of their stream: readings of a machine
// differ in a few digits. Both ends keep the last of what was coded, and the text so far
// goes on behind it:
//
//	text  = … earlier content ‖ this content, as far as it is known
//	token = copies (5 bits) literals (3 bits)   31 and 7: a uvarint more follows
//	        literal octets
//
// A token appends the literals, and then copies octets from a place in the text that moves
// on with each octet appended. So what was replaced by as many octets costs one token. A
// token of 0 moves the place: by a signed varint. Each content begins at the place where
// the one before began.

// Sizes of what is coded, in octets.
const (
	maxDelta    = 3 << 10 // the largest content; coded it is a fifth longer at most, and fits a brief frame
	deltaWindow = 2 << 10 // earlier text that both ends keep at least, if there was as much
	maxMove     = 1 << 16 // of a place in the text
)

// text is what both ends know alike.
type text struct {
	b    []byte
	last int // where the content before begins
}

// begin makes room for the next content and returns where it begins. Earlier text is
// dropped in large steps, by how many octets is returned as well.
func (t *text) begin() (at, dropped int) {
	if len(t.b) > 2*deltaWindow {
		dropped = min(len(t.b)-deltaWindow, t.last)
		t.b = append(t.b[:0], t.b[dropped:]...)
		t.last -= dropped
	}
	return len(t.b), dropped
}

// end closes the content that began at at.
func (t *text) end(at int) { t.last = at }

// deltaEncoder codes contents. The zero value is ready.
type deltaEncoder struct {
	text
	seen [1 << 11]uint16 // by the hash of four octets: a place behind them, in the text
	done int             // places below are in seen
}

// A match is looked for elsewhere in the text if fewer than goodMatch octets are the same
// at the place at hand, and has to bring minJump octets more.
const (
	goodMatch = 16
	minJump   = 5
)

func deltaHash(b []byte) uint32 { return binary.LittleEndian.Uint32(b) * 2654435761 >> 21 }

// note adds to seen what lies before end.
func (e *deltaEncoder) note(end int) {
	for ; e.done+4 <= end; e.done++ {
		e.seen[deltaHash(e.b[e.done:])] = uint16(e.done + 4)
	}
}

// append appends content to dst in coded form.
func (e *deltaEncoder) append(dst, content []byte) []byte {
	start, dropped := e.begin()
	if dropped > 0 {
		clear(e.seen[:])
		e.done = 0
	}
	from := e.last
	e.b = append(e.b, content...)
	e.note(start)
	lit := start // literals not written yet begin here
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
		e.note(at)
	}
	dst = appendToken(dst, e.b[lit:], 0)
	e.end(start)
	return dst
}

// equal returns how many octets from two places of the text on are the same, none if from
// is not before at.
func (e *deltaEncoder) equal(from, at int) int {
	n := 0
	for from < at && at+n < len(e.b) && e.b[from+n] == e.b[at+n] {
		n++
	}
	return n
}

// appendToken appends nothing for nothing.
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

// deltaDecoder is the other end. The zero value is ready.
type deltaDecoder struct{ text }

// append appends to dst the content that coded stands for.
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
		for range copies { // octet by octet: it may copy what it has just written
			d.b = append(d.b, d.b[from])
			from++
		}
	}
	d.end(start)
	return append(dst, d.b[start:]...), nil
}
