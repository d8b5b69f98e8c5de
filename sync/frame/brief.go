package frame

import (
	"encoding/binary"
	"fmt"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/exportdata"
)

// tagSize is the length in bytes of the check value in a brief (compact) frame: a checksum, or the
// first bytes of the hash chain. A prefix is enough, because the whole hash is compared when a
// connection begins.
const tagSize = 4

// batchEnd identifies the end of a batch, where the next batch must begin.
type batchEnd struct {
	Offer             uint32
	Incarnation, Base uint64
	exportdata.ChainPoint
}

func (b *Batch) end() batchEnd {
	return batchEnd{b.Offer, b.Incarnation, b.Base, exportdata.ChainPoint{Through: b.Through, Chain: b.Chain}}
}

// SetBrief enables the compact ("brief") frame format for small batches that directly follow the
// previous batch. The caller must then send every batch, because each is encoded relative to the
// one before.
func (b *Builder) SetBrief(on bool) { b.brief = on }

// appendBrief appends the batch as a brief frame, if it qualifies:
//
//	rest = crc32c of the records, uint32 | the records, delta-encoded (see delta.go)
//
// The frame omits the chain. Both ends compute it from the previous batch, and the acknowledgement
// shows whether they agree.
func (b *Builder) appendBrief(dst []byte) ([]byte, bool) {
	h := &b.head
	follows := b.before == batchEnd{h.Offer, h.Incarnation, h.Base, exportdata.ChainPoint{Through: h.First - 1, Chain: h.Prev}}
	b.before = h.end()
	if !b.brief || !follows || len(b.records) > maxDelta {
		return dst, false
	}
	b.content = binary.BigEndian.AppendUint32(b.content[:0], checksum(nil, b.records))
	b.content = b.delta.append(b.content, b.records)
	return appendBrief(dst, TypeBrief, b.content), true
}

// Brief decodes the body of a [TypeBrief] frame into b, continuing from the previous batch. It
// appends the expanded records to buf[:0] and returns them. The messages' headers and data alias
// that buffer.
func (d *Decoder) Brief(rest, buf []byte, b *Batch) ([]byte, error) {
	if d.before.Incarnation == 0 || len(rest) < tagSize {
		return buf, fmt.Errorf("brief batch: %w", ErrMalformed)
	}
	buf, err := d.delta.append(buf[:0], rest[tagSize:])
	if err == nil && checksum(nil, buf) != binary.BigEndian.Uint32(rest) {
		err = ErrChecksum
	}
	if err != nil {
		return buf, fmt.Errorf("brief batch: %w", err)
	}
	b.Offer, b.Incarnation, b.Base = d.before.Offer, d.before.Incarnation, d.before.Base
	b.First, b.Prev = d.before.Through+1, d.before.Chain
	in := varint.NewReader(buf)
	if _, err := d.records(&in, b, 1<<64-2, maxDelta); err != nil {
		return buf, err
	}
	if in.Len() != 0 || b.Through < b.First {
		return buf, fmt.Errorf("brief batch from %d on: %w", b.First, ErrMalformed)
	}
	d.before = b.end()
	return buf, nil
}

// Ack is the short form of an acknowledgement, used in place of a full [Position]. The edge knows
// the omitted fields from the batches that it sent.
type Ack struct {
	Offer   uint32
	Through uint64
	Tag     [tagSize]byte // first bytes of the hash chain at Through
}

// AppendAck appends p as an acknowledgement of the offer.
func AppendAck(dst []byte, offer uint32, p *Position) []byte {
	var b [tagSize + 2*binary.MaxVarintLen64]byte
	rest := append(b[:0], p.Chain[:tagSize]...)
	rest = binary.AppendUvarint(rest, uint64(offer))
	return appendBrief(dst, TypeAck, binary.AppendUvarint(rest, p.Through))
}

// DecodeAck decodes the body of a [TypeAck] frame.
func DecodeAck(rest []byte) (Ack, error) {
	in := varint.NewReader(rest)
	var a Ack
	in.Fill(a.Tag[:])
	id := in.Uint()
	a.Offer, a.Through = uint32(id), in.Uint()
	if in.Failed() || id == 0 || id > 1<<32-1 {
		return Ack{}, fmt.Errorf("acknowledgement: %w", ErrMalformed)
	}
	return a, nil
}
