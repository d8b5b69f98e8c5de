package frame

import (
	"encoding/binary"
	"fmt"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/exportdata"
)

// Kinds of record in a batch.
const (
	recordGap = 0
	recordMsg = 1
)

// Batch covers the sequences First to Through of an export. Each sequence is either a message or
// part of a gap.
//
//	payload = offer incarnation base first through   uvarint each
//	          prev chain                             16 bytes each
//	          records                                uvarint, count, up to MaxRecords
//	          record…
//	record  = 0 reason(1 byte) sequences(uvarint)    gap
//	        | 1 time(zigzag varint, minus the one before)
//	            subject header data                  uvarint length + bytes;
//	                                                 length 0: subject as before
type Batch struct {
	Offer       uint32 // ID of the [Offer] on this connection
	Incarnation uint64
	Base        uint64 // first sequence that the export sent under this incarnation number
	First       uint64
	Through     uint64
	Prev        exportdata.Chain // hash chain before the sequence First
	Chain       exportdata.Chain // hash chain after the sequence Through
	Gaps        []exportdata.Gap
	Msgs        []exportdata.Msg

	// OnlySummaries is not sent. The hub sets it if its stream must reject all other messages.
	OnlySummaries bool
}

// MaxRecords bounds the records in a batch. A decoded record takes many times its wire size in
// memory, and a batch may be as large as the largest message, so the size limit alone is not
// enough. One frame holds fewer records than this. The margin is for gaps before a message that
// exceeds a frame.
const MaxRecords = 1 << 16

// maxBatchHead bounds the part of a batch's payload before its records.
const maxBatchHead = 6*binary.MaxVarintLen64 + 2*16

// maxRecordHead bounds the encoding overhead of one record.
const maxRecordHead = 1 + 4*binary.MaxVarintLen64

// Builder builds the encoded form of a batch, record by record. The zero value
// is ready for Reset; buffers are reused from batch to batch.
type Builder struct {
	head    Batch
	records []byte
	count   uint64
	msgs    uint64
	gaps    uint64
	missing uint64
	raw     int64
	subject []byte // of the previous message
	time    int64
	content []byte
	chainer exportdata.Chainer
	plain   backoff

	brief  bool
	before batchEnd // end of the previous batch
	delta  deltaEncoder
}

// Reset starts a new batch at sequence first. prev is the value of the hash chain just before that
// sequence.
func (b *Builder) Reset(offer uint32, incarnation, base, first uint64, prev exportdata.Chain) {
	b.head = Batch{
		Offer: offer, Incarnation: incarnation, Base: base,
		First: first, Through: first - 1, Prev: prev, Chain: prev,
	}
	b.records = b.records[:0]
	b.count, b.msgs, b.gaps, b.missing, b.raw = 0, 0, 0, 0, 0
	b.subject, b.time = b.subject[:0], 0
}

// SetHash chooses the function of the chain. Call it before the first batch.
func (b *Builder) SetHash(h exportdata.Hash) { b.chainer.Hash = h }

// Empty reports whether nothing has been added.
func (b *Builder) Empty() bool { return b.count == 0 }

// Fits reports whether the batch still fits into one frame after adding a message of size bytes
// (subject, header and data).
func (b *Builder) Fits(size int) bool {
	return maxBatchHead+len(b.records)+maxRecordHead+size <= MaxPayload
}

// Msg adds the message with sequence Through()+1. The contents are copied.
func (b *Builder) Msg(time int64, subject string, header, data []byte) {
	seq := b.head.Through + 1
	r := append(b.records, recordMsg)
	r = binary.AppendVarint(r, time-b.time)
	if subject == string(b.subject) {
		r = append(r, 0)
	} else {
		r = binary.AppendUvarint(r, uint64(len(subject)))
		r = append(r, subject...)
		b.subject = append(b.subject[:0], subject...)
	}
	r = binary.AppendUvarint(r, uint64(len(header)))
	r = append(r, header...)
	r = binary.AppendUvarint(r, uint64(len(data)))
	b.records = append(r, data...)
	b.time = time
	b.head.Chain = b.chainer.Msg(b.head.Chain, seq, subject, header, data)
	b.head.Through = seq
	b.count++
	b.msgs++
	b.raw += int64(len(subject) + len(header) + len(data))
}

// Gap adds the sequences from Through()+1 to last as missing.
func (b *Builder) Gap(last uint64, reason exportdata.GapReason) {
	g := exportdata.Gap{First: b.head.Through + 1, Last: last, Reason: reason}
	if g.Last < g.First {
		return
	}
	r := append(b.records, recordGap, byte(reason))
	b.records = binary.AppendUvarint(r, g.Last-g.First+1)
	b.head.Chain = b.chainer.Gap(b.head.Chain, g)
	b.head.Through = last
	b.count++
	if reason != exportdata.GapOther {
		b.gaps++
		b.missing += g.Last - g.First + 1
	}
}

// Through returns the last sequence covered, First-1 if the batch is empty.
func (b *Builder) Through() uint64 { return b.head.Through }

// End returns the batch's last sequence so far, and the value of the hash chain at that sequence.
func (b *Builder) End() exportdata.ChainPoint {
	return exportdata.ChainPoint{Through: b.head.Through, Chain: b.head.Chain}
}

// Counts returns the number of messages, of gaps and of sequences in gaps, and the messages' bytes.
// Gaps with the reason GapOther are not counted.
func (b *Builder) Counts() (msgs, gaps, missing uint64, bytes int64) {
	return b.msgs, b.gaps, b.missing, b.raw
}

// AppendFrames appends the batch as frames, ready to be written.
func (b *Builder) AppendFrames(dst []byte, compress bool) []byte {
	if dst, ok := b.appendBrief(dst); ok {
		return dst
	}
	b.content = appendBatchHead(b.content[:0], &b.head, b.count)
	b.content = append(b.content, b.records...)
	if len(b.content) < largeBatch {
		return Append(dst, TypeBatch, b.content, compress)
	}
	at := len(dst)
	dst = Append(dst, TypeBatch, b.content, compress && b.plain.try())
	if len(dst)-at < len(b.content) {
		b.plain.shrunk()
	}
	return dst
}

func appendBatchHead(c []byte, h *Batch, count uint64) []byte {
	c = binary.AppendUvarint(c, uint64(h.Offer))
	c = binary.AppendUvarint(c, h.Incarnation)
	c = binary.AppendUvarint(c, h.Base)
	c = binary.AppendUvarint(c, h.First)
	c = binary.AppendUvarint(c, h.Through)
	c = append(c, h.Prev[:]...)
	c = append(c, h.Chain[:]...)
	return binary.AppendUvarint(c, count)
}

// Decoder decodes batches. It interns subjects, so that a stream with few subjects does not
// allocate one per message. It is not safe for concurrent use.
type Decoder struct {
	subjects map[string]string
	chainer  exportdata.Chainer
	before   batchEnd // end of the previous batch
	delta    deltaDecoder
}

// maxSubjects bounds the subjects that a Decoder keeps.
const maxSubjects = 4096

func (d *Decoder) subject(b []byte) string {
	if s, ok := d.subjects[string(b)]; ok {
		return s
	}
	if d.subjects == nil || len(d.subjects) >= maxSubjects {
		d.subjects = make(map[string]string)
	}
	s := string(b)
	if len(s) <= 256 {
		d.subjects[s] = s
	}
	return s
}

// Batch decodes a batch's content into b, reusing b's slices. It verifies that the records cover
// the sequences b.First to b.Through, and that hashing them onto b.Prev gives b.Chain. The
// messages' headers and data alias content.
func (d *Decoder) Batch(content []byte, b *Batch) error {
	in := varint.NewReader(content)
	offer := in.Uint()
	b.Offer = uint32(offer)
	b.Incarnation, b.Base = in.Uint(), in.Uint()
	b.First, b.Through = in.Uint(), in.Uint()
	in.Fill(b.Prev[:])
	in.Fill(b.Chain[:])
	count := in.Uint()
	through, last := b.Through, b.Chain
	switch {
	case in.Failed(), offer > 1<<32-1, b.Incarnation == 0, b.Base == 0, b.First < b.Base,
		through < b.First, through == 1<<64-1, count > MaxRecords:
		return fmt.Errorf("batch head: %w", ErrMalformed)
	}
	d.chainer.Hash = last.Hash() // also for the brief batches that follow
	left, err := d.records(&in, b, through, count)
	if err != nil {
		return err
	}
	if left != 0 || in.Len() != 0 || b.Through != through {
		return fmt.Errorf("batch of %d to %d ends at %d with %d bytes left: %w",
			b.First, through, b.Through, in.Len(), ErrMalformed)
	}
	if b.Chain != last {
		return fmt.Errorf("batch of %d to %d: %w", b.First, through, ErrChain)
	}
	d.before = b.end()
	return nil
}

// records decodes up to count records into b, and returns by how many records the input fell short.
// It sets b.Chain and b.Through; b.Through must not exceed the argument through.
func (d *Decoder) records(in *varint.Reader, b *Batch, through, count uint64) (missing uint64, err error) {
	b.Gaps, b.Msgs = b.Gaps[:0], b.Msgs[:0]
	seq, chain := b.First-1, b.Prev
	var time int64
	var subject string
	for ; count > 0 && in.Len() > 0; count-- {
		switch kind := in.Byte(); {
		case kind == recordGap:
			g := exportdata.Gap{First: seq + 1, Reason: exportdata.GapReason(in.Byte())}
			n := in.Uint()
			if in.Failed() || n == 0 || n > through-seq {
				return 0, fmt.Errorf("gap in batch: %w", ErrMalformed)
			}
			g.Last = seq + n
			seq = g.Last
			chain = d.chainer.Gap(chain, g)
			b.Gaps = append(b.Gaps, g)
		case kind == recordMsg:
			time += in.Int()
			if s := readBytes(in); len(s) > 0 {
				subject = d.subject(s)
			}
			header, data := readBytes(in), readBytes(in)
			if in.Failed() || subject == "" || seq == through {
				return 0, fmt.Errorf("message in batch: %w", ErrMalformed)
			}
			seq++
			chain = d.chainer.Msg(chain, seq, subject, header, data)
			b.Msgs = append(b.Msgs, exportdata.Msg{Seq: seq, Time: time, Subject: subject, Header: header, Data: data})
		default:
			return 0, fmt.Errorf("record kind %d in batch: %w", kind, ErrMalformed)
		}
	}
	b.Through, b.Chain = seq, chain
	return count, nil
}

// readBytes reads a length-prefixed byte string. It returns nil for an empty one.
func readBytes(in *varint.Reader) []byte {
	if b := in.Bytes(); len(b) > 0 {
		return b
	}
	return nil
}
