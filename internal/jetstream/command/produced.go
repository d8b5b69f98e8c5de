package command

import (
	"cmp"
	"encoding/binary"

	"petiole/internal/base/varint"
)

// Sequence numbers a message among those of its producer.
type Sequence struct{ Epoch, Count uint64 }

// Compare orders sequences by epoch, and then by count.
func (s Sequence) Compare(o Sequence) int {
	return cmp.Or(cmp.Compare(s.Epoch, o.Epoch), cmp.Compare(s.Count, o.Count))
}

// Producer identifies a message whose sender may repeat it. A producer's epochs never decrease.
type Producer struct {
	Name  string // empty if the message has no producer; the other fields are then not encoded
	Seq   Sequence
	Floor Sequence // the lowest sequence that the producer may still repeat
}

// Produced stores a message whose publisher waits for a confirmation, unless the stream has already
// stored that sequence of the producer. The publisher offers a refused message again, so a refusal
// for lack of room is not a loss.
type Produced struct {
	Producer Producer
	Publish
}

// AppendProducedHead is [AppendPublishHead] for a [Produced] record.
func AppendProducedHead[S string | []byte](dst []byte, p *Producer, time, steady int64, subject S, headerLen int) []byte {
	dst = appendBytes(append(dst, byte(KindProduced)), p.Name)
	if p.Name != "" {
		for _, n := range [...]uint64{p.Seq.Epoch, p.Seq.Count, p.Floor.Epoch, p.Floor.Count} {
			dst = binary.AppendUvarint(dst, n)
		}
	}
	return appendHead(dst, time, steady, subject, headerLen)
}

// AppendTo appends the record to dst.
func (c *Produced) AppendTo(dst []byte) []byte {
	dst = AppendProducedHead(dst, &c.Producer, c.Time, c.Steady, c.Subject, len(c.Header))
	return append(append(dst, c.Header...), c.Data...)
}

// Decode reads a record; Header and Data alias b.
func (c *Produced) Decode(b []byte) error {
	r := newReader(b, KindProduced)
	c.Producer = readProducer(&r)
	c.read(&r)
	if r.Failed() {
		return malformed(KindProduced)
	}
	return nil
}

func readProducer(r *varint.Reader) (p Producer) {
	p.Name = r.Text()
	if p.Name != "" {
		p.Seq, p.Floor = Sequence{r.Uint(), r.Uint()}, Sequence{r.Uint(), r.Uint()}
	}
	return p
}
