package tcp

import (
	"encoding/binary"
	"io"

	"petiole/sync/frame"
)

// Inside TLS, each direction is a sequence of segments. The ALPN name is their version, and TLS
// checks their integrity.
//
//	┌───────────┬──────────────┬───────────────┬──────────────────────────────┐
//	│ kind byte │ lane uvarint │ value uvarint │ value bytes, for two kinds   │
//	└───────────┴──────────────┴───────────────┴──────────────────────────────┘
//
// Lane 0 is the control lane. Each end numbers its one-way lanes from 1, and opens each with an empty
// data segment. The kind says whose lane a segment means.

// kind is the first byte of a segment.
type kind byte

const (
	kindData   kind = 0x38 + iota // bytes of the sender's lane follow
	kindClose                     // the connection ends; lane is a [frame.Code], and a text follows
	kindReset                     // the sender has canceled its lane
	kindStop                      // the sender has canceled the receiver's lane
	kindCredit                    // the receiver may send value more bytes on its lane
	kindAck                       // bytes have arrived
	kindPing                      // answer with kindPong at once
	kindPong
)

// Sizes in bytes.
const (
	maxRecord = 16 << 10 // the content of a TLS record
	maxHeader = 1 + 2*binary.MaxVarintLen64
	maxReason = 600 // the text of kindClose
)

// header is a segment without the bytes that follow it.
type header struct {
	kind        kind
	lane, value uint64
}

func (h header) append(dst []byte) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(append(dst, byte(h.kind)), h.lane), h.value)
}

// violation returns the error for a peer that breaks the rules of segments.
func violation(text string) *frame.Error { return &frame.Error{Code: frame.CodeProtocol, Text: text} }

// newBody returns a buffer for the n bytes of a segment. It comes from the pool if they fill half a record.
func newBody(n int) []byte {
	if n < maxRecord/2 {
		return make([]byte, n)
	}
	return records.Get().(*[maxRecord]byte)[:n]
}

// recycle gives up a buffer of newBody.
func recycle(body []byte) {
	if cap(body) == maxRecord {
		records.Put((*[maxRecord]byte)(body[:maxRecord]))
	}
}

// segmentReader reads segments. It has no buffer, because TLS has one.
type segmentReader struct {
	io.Reader
	one [1]byte
	err error // the error of Reader
}

func (r *segmentReader) ReadByte() (byte, error) {
	_, r.err = io.ReadFull(r.Reader, r.one[:])
	return r.one[0], r.err
}

// next returns the next segment.
func (r *segmentReader) next() (h header, body []byte, err error) {
	first, err := r.ReadByte()
	h.kind = kind(first)
	if err == nil {
		h.lane, err = binary.ReadUvarint(r)
	}
	if err == nil {
		h.value, err = binary.ReadUvarint(r)
	}
	switch {
	case r.err != nil:
		return h, nil, r.err
	case err != nil, h.kind < kindData, h.kind > kindPong:
		return h, nil, violation("malformed segment")
	case h.kind != kindData && h.kind != kindClose:
		return h, nil, nil
	case h.value > maxRecord, h.kind == kindClose && h.value > maxReason:
		return h, nil, violation("a segment is too large")
	}
	body = newBody(int(h.value))
	_, err = io.ReadFull(r.Reader, body)
	return h, body, err
}
