package frame

import (
	"encoding/binary"
	"fmt"
)

// An edge's status reports are small documents on the control stream. Each is delta-encoded against
// the earlier ones (see delta.go), so a changed figure takes a few bytes.
//
//	rest = crc32c of the document, uint32 | the document, encoded

// MaxReport is the longest document, in bytes.
const MaxReport = maxDelta

// Reporter encodes the documents of one connection. The zero value is ready.
type Reporter struct {
	delta deltaEncoder
	rest  []byte
}

// Append appends a document as a frame. The caller must send all frames, in order.
func (r *Reporter) Append(dst, doc []byte) []byte {
	r.rest = binary.BigEndian.AppendUint32(r.rest[:0], checksum(nil, doc))
	r.rest = r.delta.append(r.rest, doc)
	return appendBrief(dst, TypeReport, r.rest)
}

// ReportDecoder decodes the documents of one connection. The zero value is ready.
type ReportDecoder struct{ delta deltaDecoder }

// Append decodes the body of a [TypeReport] frame and appends the document to dst.
func (r *ReportDecoder) Append(dst, rest []byte) ([]byte, error) {
	if len(rest) < tagSize {
		return dst, fmt.Errorf("report: %w", ErrMalformed)
	}
	at := len(dst)
	dst, err := r.delta.append(dst, rest[tagSize:])
	if err == nil && checksum(nil, dst[at:]) != binary.BigEndian.Uint32(rest) {
		err = ErrChecksum
	}
	if err != nil {
		return dst, fmt.Errorf("report: %w", err)
	}
	return dst, nil
}
