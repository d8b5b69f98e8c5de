// Package varint decodes records that consist of varints, length-prefixed byte strings and
// fixed-size fields. Log commands, consumer snapshots and the frames between servers have that form.
package varint

import "encoding/binary"

// Reader reads fields from the front of a buffer. After the first truncated or malformed field,
// every read returns a zero value, so a caller can read a whole record and check Failed once.
//
// The slices that a Reader returns alias its buffer.
type Reader struct {
	buf    []byte
	at     int // a read only advances this, because each change of a pointer is work for the garbage collector
	failed bool
}

// NewReader returns a Reader of b.
func NewReader(b []byte) Reader { return Reader{buf: b} }

// Fail marks the input as malformed and discards the unread bytes.
func (r *Reader) Fail() { *r = Reader{failed: true} }

// Failed reports whether a read has failed or Fail was called.
func (r *Reader) Failed() bool { return r.failed }

// Len returns the number of unread bytes.
func (r *Reader) Len() int { return len(r.buf) - r.at }

// Rest returns the unread bytes. It does not consume them.
func (r *Reader) Rest() []byte { return r.buf[r.at:] }

// Uint reads an unsigned varint.
func (r *Reader) Uint() uint64 {
	rest := r.Rest()
	if len(rest) > 0 && rest[0] < 0x80 {
		r.at++
		return uint64(rest[0])
	}
	v, n := binary.Uvarint(rest)
	if n <= 0 {
		r.Fail()
		return 0
	}
	r.at += n
	return v
}

// Int reads a signed varint.
func (r *Reader) Int() int64 {
	zigzag := r.Uint()
	return int64(zigzag>>1) ^ -int64(zigzag&1)
}

// Count reads the length of a list whose items take at least minSize bytes each. It fails if the
// list cannot fit into the unread bytes, so the caller may allocate that many items.
func (r *Reader) Count(minSize int) int {
	n := r.Uint()
	if n > uint64(r.Len()/minSize) {
		r.Fail()
		return 0
	}
	return int(n)
}

// Take reads n bytes. Appending to the result does not overwrite the buffer.
func (r *Reader) Take(n uint64) []byte {
	if n > uint64(r.Len()) {
		r.Fail()
		return nil
	}
	b := r.Rest()[:n:n]
	r.at += int(n)
	return b
}

// Byte reads one byte.
func (r *Reader) Byte() byte {
	if b := r.Take(1); b != nil {
		return b[0]
	}
	return 0
}

// Fill reads len(dst) bytes into dst.
func (r *Reader) Fill(dst []byte) { copy(dst, r.Take(uint64(len(dst)))) }

// Bytes reads a byte string that is prefixed with its length.
func (r *Reader) Bytes() []byte { return r.Take(r.Uint()) }

// Text is like Bytes, but returns a copy as a string.
func (r *Reader) Text() string { return string(r.Bytes()) }
