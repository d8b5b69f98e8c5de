package frame

import (
	"encoding/binary"
	"fmt"

	"petiole/internal/varint"
)

// tagSize is how many octets brief frames have to notice that the two ends do not mean the
// same: a checksum, or the beginning of a chain. The whole chain is compared when a
// connection begins.
const tagSize = 4

// link is the end of a batch, on which the next one follows.
type link struct {
	Offer             uint32
	Incarnation, Base uint64
	Rung
}

func (b *Batch) link() link {
	return link{b.Offer, b.Incarnation, b.Base, Rung{b.Through, b.Chain}}
}

// SetBrief has batches that are small, and follow on the one before, encoded as brief
// frames. Whoever writes them leaves none out.
func (b *Builder) SetBrief(on bool) { b.brief = on }

// appendBrief appends the batch as a brief frame, if it can be one:
//
//	rest = crc32c of the records, uint32 | the records, coded as delta.go says
//
// The chain goes on from the batch before; that both ends agree on it shows when the
// acknowledgement brings it back.
func (b *Builder) appendBrief(dst []byte) ([]byte, bool) {
	h := &b.head
	follows := b.before == link{h.Offer, h.Incarnation, h.Base, Rung{h.First - 1, h.Prev}}
	b.before = h.link()
	if !b.brief || !follows || len(b.records) > maxDelta {
		return dst, false
	}
	b.content = binary.BigEndian.AppendUint32(b.content[:0], checksum(nil, b.records))
	b.content = b.delta.append(b.content, b.records)
	return appendBrief(dst, TypeBrief, b.content), true
}

// Brief decodes the rest of a [TypeBrief] frame into b, as Batch does a batch's content,
// but from the batch decoded before on. What it expands to, which headers and data alias,
// is appended to buf[:0] and returned.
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
	d.before = b.link()
	return buf, nil
}

// Ack is a position in its brief form. The edge knows what it has sent up to there.
type Ack struct {
	Offer   uint32
	Through uint64
	Tag     [tagSize]byte // the beginning of the chain at Through
}

// AppendAck appends p as an acknowledgement of the offer.
func AppendAck(dst []byte, offer uint32, p *Position) []byte {
	var b [tagSize + 2*binary.MaxVarintLen64]byte
	rest := append(b[:0], p.Chain[:tagSize]...)
	rest = binary.AppendUvarint(rest, uint64(offer))
	return appendBrief(dst, TypeAck, binary.AppendUvarint(rest, p.Through))
}

// DecodeAck decodes the rest of a [TypeAck] frame.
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
