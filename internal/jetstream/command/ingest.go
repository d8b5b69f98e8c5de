package command

import (
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"time"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/exportdata"
)

// Errors that the hub's stream returns for an [Ingest]. The stream is unchanged after each of them.
var (
	// ErrStaleIncarnation reports that the batch carries an older incarnation number than the one
	// that the hub already has for the edge's stream.
	ErrStaleIncarnation = errors.New("stale incarnation of the exported stream")
	// ErrOutOfOrder reports that the batch does not start right after the hub's position, or begins an
	// incarnation by a position that is outdated.
	ErrOutOfOrder = errors.New("batch does not follow the position")
	// ErrDiverged reports that edge and hub have different hashes of the export's history before
	// the batch.
	ErrDiverged = errors.New("history of the exported stream differs")
)

// HistorySize is the number of recent batches for which a [Position] remembers the last sequence
// and history hash (see [ChainPoint]).
const HistorySize = 32

// Reasons of a [Gap].
const (
	// GapDeleted: the messages were removed (limits, expiry, purge, delete)
	// before they were exported.
	GapDeleted uint8 = 1
	// GapOther: the messages are not part of the export. They do not count as missing.
	GapOther = uint8(exportdata.GapOther)
)

// Ingest appends a batch from an edge and updates the export's position atomically.
type Ingest struct {
	Edge        string   // the edge's identity
	UID         [16]byte // UID of the edge's stream
	Incarnation uint64   // a new number whenever the edge's history may have been truncated, as by a restart
	Base        uint64   // first sequence that the edge exports under this incarnation number
	First       uint64   // first sequence covered by the batch
	Through     uint64   // last sequence covered
	PrevChain   [16]byte // running hash of the export's history before First
	Chain       [16]byte // running hash of the export's history through Through
	Gaps        []Gap    // ranges between First and Through that have no messages, ascending
	Msgs        []IngestMsg
	Annotation  Annotation // subject prefix and headers that the hub adds to the messages
	Arrival     Arrival    // zero in the records of KindIngest and KindAnnotated
}

var ingests = sync.Pool{New: func() any { return new(Ingest) }}

// maxPooledIngest is the largest capacity, in messages or gaps, that a pooled command keeps.
const maxPooledIngest = 4096

// NewIngest returns an empty command whose lists may have room from an earlier one. The list of
// messages takes about as much memory as small messages themselves.
func NewIngest() *Ingest { return ingests.Get().(*Ingest) }

// Release returns a command of [NewIngest] for reuse. It then keeps no message alive.
func (c *Ingest) Release() {
	if cap(c.Msgs) <= maxPooledIngest && cap(c.Gaps) <= maxPooledIngest {
		clear(c.Msgs)
		*c = Ingest{Gaps: c.Gaps[:0], Msgs: c.Msgs[:0]}
		ingests.Put(c)
	}
}

// Arrival is what the stream's leader knows when it proposes a batch.
type Arrival struct {
	Time   int64 // the leader's wall clock, Unix nanoseconds
	Shared bool  // the stream also has messages of other edges, or of the hub's clients
	// Offered is the position that the hub returned when the edge opened the export, or zero if it
	// had none. The edge chose the start of a new incarnation by it.
	Offered IncarnationEnd
}

// MaxAhead is how far an edge's clock may be ahead of the hub's. Timestamps in a stream never
// decrease, so one wrong clock would otherwise affect all later messages.
const MaxAhead = 10 * time.Second

// Timestamp returns the time at the hub for a message that an edge stored at the given time. In a
// shared stream, a late message cannot keep its own time, and would get that of an unrelated one.
func (a *Arrival) Timestamp(edge int64) int64 {
	if a.Time != 0 && (a.Shared || edge > a.Time+int64(MaxAhead)) {
		return a.Time
	}
	return edge
}

// Overtaken reports whether the export's position p has advanced since the hub returned it.
func (a *Arrival) Overtaken(p *Position) bool {
	return a.Time != 0 && p != nil &&
		(p.Incarnation > a.Offered.Incarnation || p.Incarnation == a.Offered.Incarnation && p.Through > a.Offered.Through)
}

// Gap is a range of sequences without messages.
type Gap struct {
	First, Last uint64
	Reason      uint8
}

// IngestMsg is one exported message. After Decode, its header and data alias the record.
type IngestMsg = exportdata.Msg

// Position records how far the hub has stored an edge's stream.
type Position struct {
	Incarnation uint64
	Through     uint64
	Chain       [16]byte
	History     []ChainPoint // last sequence and history hash of each of the last HistorySize batches, oldest first
	Gaps        uint64       // sequences reported as gaps so far
	Msgs        uint64       // messages appended so far
	Updated     int64        // the stream's last message time when the export was last active, Unix nanoseconds
	// Past lists the last sequence received under each earlier incarnation number, oldest first.
	// AppendTo does not encode it.
	Past []IncarnationEnd
}

// PastSize is the number of earlier incarnations that are kept per export.
const PastSize = 1024

// IncarnationEnd is the last sequence that the hub received under an incarnation.
type IncarnationEnd struct {
	Incarnation uint64
	Through     uint64
}

// AppendIncarnationEnds appends the encoded list to dst.
func AppendIncarnationEnds(dst []byte, list []IncarnationEnd) []byte {
	dst = append(dst, 1)
	for _, r := range list {
		dst = binary.AppendUvarint(dst, r.Incarnation)
		dst = binary.AppendUvarint(dst, r.Through)
	}
	return dst
}

// DecodeIncarnationEnds decodes the output of AppendIncarnationEnds.
func DecodeIncarnationEnds(b []byte) (list []IncarnationEnd, err error) {
	if len(b) == 0 || b[0] != 1 {
		return nil, ErrMalformed
	}
	r := varint.NewReader(b[1:])
	for !r.Failed() && r.Len() > 0 {
		list = append(list, IncarnationEnd{Incarnation: r.Uint(), Through: r.Uint()})
	}
	if r.Failed() {
		return nil, ErrMalformed
	}
	return list, nil
}

// ChainPoint is the last sequence of a batch, with the running hash of the export's history through
// that sequence.
type ChainPoint struct {
	Through uint64
	Chain   [16]byte
}

// ChainAt returns the running hash of the export's history up to and including the sequence
// through. That sequence must belong to a message of the batch, or be the last of one of its gaps.
func (c *Ingest) ChainAt(through uint64) [16]byte {
	links := exportdata.Chainer{Hash: exportdata.Chain(c.Chain).Hash()}
	chain, gaps := exportdata.Chain(c.PrevChain), c.Gaps
	gapsBefore := func(seq uint64) {
		for ; len(gaps) > 0 && gaps[0].First < seq; gaps = gaps[1:] {
			chain = links.Gap(chain, exportdata.Gap{First: gaps[0].First, Last: gaps[0].Last, Reason: exportdata.GapReason(gaps[0].Reason)})
		}
	}
	for i := range c.Msgs {
		m := &c.Msgs[i]
		if m.Seq > through {
			break
		}
		gapsBefore(m.Seq)
		chain = links.Msg(chain, m.Seq, m.Subject, m.Header, m.Data)
	}
	gapsBefore(through + 1)
	return chain
}

// AppendTo appends the record to dst.
func (c *Ingest) AppendTo(dst []byte) []byte {
	switch {
	case c.Annotation.Site != "": // it lacks its arrival while a node relays it to the leader
		dst = appendBytes(c.Annotation.appendTo(c.Arrival.appendTo(append(dst, byte(KindNested)))), c.Annotation.Site)
	case c.Arrival.Time != 0:
		dst = c.Annotation.appendTo(c.Arrival.appendTo(append(dst, byte(KindArrived))))
	case c.Annotation != Annotation{}:
		dst = c.Annotation.appendTo(append(dst, byte(KindAnnotated)))
	default:
		dst = append(dst, byte(KindIngest))
	}
	dst = appendBytes(dst, c.Edge)
	dst = append(dst, c.UID[:]...)
	dst = binary.AppendUvarint(dst, c.Incarnation)
	dst = binary.AppendUvarint(dst, c.Base)
	dst = binary.AppendUvarint(dst, c.First)
	dst = binary.AppendUvarint(dst, c.Through)
	dst = append(dst, c.PrevChain[:]...)
	dst = append(dst, c.Chain[:]...)
	dst = binary.AppendUvarint(dst, uint64(len(c.Gaps)))
	for _, g := range c.Gaps {
		dst = binary.AppendUvarint(dst, g.First)
		dst = binary.AppendUvarint(dst, g.Last)
		dst = append(dst, g.Reason)
	}
	dst = binary.AppendUvarint(dst, uint64(len(c.Msgs)))
	for i := range c.Msgs {
		m := &c.Msgs[i]
		dst = binary.AppendUvarint(dst, m.Seq)
		dst = binary.AppendVarint(dst, m.Time)
		dst = appendBytes(dst, m.Subject)
		dst = appendBytes(dst, m.Header)
		dst = appendBytes(dst, m.Data)
	}
	return dst
}

func (k *Annotation) appendTo(dst []byte) []byte {
	return appendBytes(appendBytes(appendBytes(dst, k.Prefix), k.Edge), k.Stream)
}

func (a *Arrival) appendTo(dst []byte) []byte {
	shared := byte(0)
	if a.Shared {
		shared = 1
	}
	dst = append(binary.AppendVarint(dst, a.Time), shared)
	return binary.AppendUvarint(binary.AppendUvarint(dst, a.Offered.Incarnation), a.Offered.Through)
}

// open starts decoding a KindIngest, KindAnnotated, KindArrived or KindNested record.
func (c *Ingest) open(b []byte) varint.Reader {
	c.Annotation, c.Arrival = Annotation{}, Arrival{}
	kind := KindOf(b)
	if kind != KindAnnotated && kind != KindArrived && kind != KindNested {
		return newReader(b, KindIngest)
	}
	r := newReader(b, kind)
	if kind != KindAnnotated {
		c.Arrival = Arrival{Time: r.Int(), Shared: r.Byte() != 0, Offered: IncarnationEnd{Incarnation: r.Uint(), Through: r.Uint()}}
		if c.Arrival.Time == 0 && kind == KindArrived {
			r.Fail()
		}
	}
	c.Annotation.Prefix, c.Annotation.Edge, c.Annotation.Stream = r.Text(), r.Text(), r.Text()
	if kind == KindNested {
		c.Annotation.Site = r.Text()
		if c.Annotation.Site == "" {
			r.Fail()
		}
	}
	return r
}

// head decodes the fields before the gaps and returns the number of gaps.
func (c *Ingest) head(r *varint.Reader) uint64 {
	c.Edge = r.Text()
	r.Fill(c.UID[:])
	c.Incarnation = r.Uint()
	c.Base = r.Uint()
	c.First = r.Uint()
	c.Through = r.Uint()
	r.Fill(c.PrevChain[:])
	r.Fill(c.Chain[:])
	return r.Uint()
}

// ingested returns the number of messages in a record.
func ingested(b []byte) int {
	var c Ingest
	var reason [1]byte
	r := c.open(b)
	for n := c.head(&r); n > 0 && !r.Failed(); n-- {
		r.Uint()
		r.Uint()
		r.Fill(reason[:])
	}
	return int(r.Uint())
}

// Decode reads a record; headers and data alias b. It reuses the room of c.Msgs.
func (c *Ingest) Decode(b []byte) error {
	r := c.open(b)
	n := c.head(&r)
	if r.Failed() || n > uint64(r.Len())/3 {
		return malformed(KindIngest)
	}
	c.Gaps = nil
	if n > 0 {
		c.Gaps = make([]Gap, n)
	}
	for i := range c.Gaps {
		var reason [1]byte
		c.Gaps[i].First = r.Uint()
		c.Gaps[i].Last = r.Uint()
		r.Fill(reason[:])
		c.Gaps[i].Reason = reason[0]
	}
	n = r.Uint()
	if r.Failed() || n > uint64(r.Len())/5 {
		return malformed(KindIngest)
	}
	c.Msgs = slices.Grow(c.Msgs[:0], int(n))[:n]
	subject := ""
	for i := range c.Msgs {
		m := &c.Msgs[i]
		m.Seq = r.Uint()
		m.Time = r.Int()
		if s := r.Bytes(); string(s) != subject { // reuse the string if the subject repeats
			subject = string(s)
		}
		m.Subject = subject
		m.Header = r.Bytes()
		if len(m.Header) == 0 {
			m.Header = nil
		}
		m.Data = r.Bytes()
	}
	if r.Failed() || r.Len() != 0 {
		return malformed(KindIngest)
	}
	return nil
}

// AppendTo appends the position's binary form to dst. A stream saves this form in its store's
// key-value state.
func (p *Position) AppendTo(dst []byte) []byte {
	dst = append(dst, 1)
	dst = binary.AppendUvarint(dst, p.Incarnation)
	dst = binary.AppendUvarint(dst, p.Through)
	dst = append(dst, p.Chain[:]...)
	dst = binary.AppendUvarint(dst, p.Gaps)
	dst = binary.AppendUvarint(dst, p.Msgs)
	dst = binary.AppendVarint(dst, p.Updated)
	for _, g := range p.History {
		dst = binary.AppendUvarint(dst, g.Through)
		dst = append(dst, g.Chain[:]...)
	}
	return dst
}

// Decode reads what AppendTo wrote.
func (p *Position) Decode(b []byte) error {
	if len(b) == 0 || b[0] != 1 {
		return ErrMalformed
	}
	r := varint.NewReader(b[1:])
	p.Incarnation = r.Uint()
	p.Through = r.Uint()
	r.Fill(p.Chain[:])
	p.Gaps = r.Uint()
	p.Msgs = r.Uint()
	p.Updated = r.Int()
	p.History = nil
	for !r.Failed() && r.Len() > 0 {
		var g ChainPoint
		g.Through = r.Uint()
		r.Fill(g.Chain[:])
		p.History = append(p.History, g)
	}
	if r.Failed() {
		return ErrMalformed
	}
	return nil
}
