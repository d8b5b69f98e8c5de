package command

import (
	"encoding/binary"
	"math"

	"petiole/internal/base/varint"
	"petiole/storage"
)

// MaxCopyMsgs is the highest number of messages in a [Copy].
const MaxCopyMsgs = 1 << 16

// Copy stores messages that a mirror, a source or an import has read from another stream, the
// origin. It also updates the position in the origin, atomically.
type Copy struct {
	Key      string       // the origin's key in the stream's configuration; see api.StreamSource.Key
	From, To CopyPosition // how far the origin is copied before and after this record
	// Time is the proposer's wall clock, and Steady its steady clock; see [Publish].
	Time, Steady int64
	Msgs         []CopyMsg

	// First and Drop repeat the hub's removals in an import. One record removes a limited number of
	// messages, so the proposer repeats both fields in further records until all of these messages
	// are gone.
	First uint64         // remove all messages below this sequence; 0: none
	Drop  []storage.Span // remove these sequences; ascending

	// Epochs, unless empty, replaces the list of the origin's epochs (see [Epoch]) that the copying
	// stream has saved.
	Epochs []Epoch

	// Consumes says that the origin removes the messages that the position passes. The record then
	// ends before a message that the stream's settings reject. It is never set for an import.
	Consumes bool

	// Misses, unless zero, replaces the counts that the copying stream has saved for the origin. It is never
	// set for an import.
	Misses Misses
}

// Misses counts the messages that an origin has removed before they were copied, and those that may have
// been copied twice.
type Misses struct {
	Missed uint64
	// Unseen counts further ones that the copy may not have wanted, such as those outside its filter.
	Unseen uint64
	// Examined is the last sequence that a filtered copy has counted. Its position may be lower.
	Examined uint64
	// Recent is the part of Missed since the last day without a miss. MissedAt is the time of the last
	// miss, in Unix seconds.
	Recent   uint64
	MissedAt uint64
	// Repeats counts the sequences that a source has read again without proof that they are new, since the
	// last day without any. RepeatedAt is like MissedAt.
	Repeats    uint64
	RepeatedAt uint64
}

// minMissesFields is the number of fields that each stored value has.
const minMissesFields = 5

func (m *Misses) fields() []*uint64 {
	return []*uint64{&m.Missed, &m.Unseen, &m.Examined, &m.Recent, &m.MissedAt, &m.Repeats, &m.RepeatedAt}
}

// AppendTo appends the binary form of the counts to dst.
func (m *Misses) AppendTo(dst []byte) []byte {
	for _, n := range m.fields() {
		dst = binary.AppendUvarint(dst, *n)
	}
	return dst
}

// ReadMisses reads what [Misses.AppendTo] wrote.
func ReadMisses(r *varint.Reader) (m Misses) {
	for i, n := range m.fields() {
		if i < minMissesFields || r.Len() > 0 {
			*n = r.Uint()
		}
	}
	return m
}

// consumesMark encodes [Copy.Consumes] in the place of First, which all versions ignore unless the
// stream is an import.
const consumesMark = math.MaxUint64

// missesMark begins the spans that encode [Copy.Misses] in the place of Drop, which all versions ignore in
// the same way. Each of them has one count in its field Last.
const missesMark = math.MaxUint64

// CopyMsg is a message that a mirror, a source or an import has read from its origin stream.
type CopyMsg struct {
	Seq  uint64 // sequence in the origin
	Time int64  // when the origin stored the message, Unix nanoseconds
	// Floor is the lowest sequence that the origin stream still has on this message's subject, and
	// is at most Seq. An import removes the subject's messages below it. It is 0 for mirrors and
	// sources.
	Floor   uint64
	Subject string
	Header  []byte // aliases the record after Decode
	Data    []byte // aliases the record after Decode
}

// CopyStop says why a mirror has stopped for good.
type CopyStop uint8

// The reasons why a mirror stops. The zero value means that it is still running.
const (
	StopRecreated CopyStop = 1 // the origin was deleted and created again
	StopRestored  CopyStop = 2 // the origin was restored to an older state
	StopWidened   CopyStop = 3 // the consumer that the configuration names was changed to select earlier messages
)

// CopyPoint identifies a message of an origin stream. The sequence alone does not, because an origin
// that was restored from a backup uses sequences again.
type CopyPoint struct {
	Seq  uint64
	Time int64 // the message's timestamp in Unix nanoseconds, or UnknownTime
}

// UnknownTime is the timestamp in the position of a copy that comes from nats-server, which keeps none.
const UnknownTime = math.MaxInt64

// CopyPosition records how far a mirror, a source or an import has copied its origin stream.
//
// The copying stream stores it in the same [Copy] record as the messages, so neither is ever ahead of the other. Each
// record names the position that it continues, and the stream refuses one whose position has moved meanwhile. So a
// deposed leader cannot store a batch twice.
//
// The copy's driver proposes positions. Only the stream's state machine changes the stored one.
type CopyPosition struct {
	Origin  string // the origin's identity; empty if the origin does not reveal one
	Through uint64 // the last sequence of the origin that has been copied or skipped
	// Epoch is the ID of the origin stream's [Epoch], and Version is its [Version]. They are set
	// only if the origin is read over the link between edge and hub.
	Epoch, Version uint64
	// Newest is the last message that was copied. Selection is a hash of the filters and the start
	// of the consumer that delivered it, if the configuration names that consumer. They are set
	// only if the origin is read through a consumer.
	Newest    CopyPoint
	Selection uint64

	// The following fields are maintained by the copying stream. The origin.Feed that reads the
	// origin does not set them.

	Stop    CopyStop
	Step    uint64 // number of Copy records applied for this origin
	Skipped uint64 // number of messages that the copying stream rejected, took for duplicates or had purged in advance
}

// NewestOf returns the value of [CopyPosition.Newest] for a stream that stores only the first n
// messages of c. before is the position that c continues.
func (c *Copy) NewestOf(n int, before *CopyPosition) CopyPoint {
	if n == 0 || c.To.Newest == (CopyPoint{}) {
		return before.Newest
	}
	return CopyPoint{c.Msgs[n-1].Seq, c.Msgs[n-1].Time}
}

// Started reports whether any record has set the position.
func (p *CopyPosition) Started() bool { return p.Step > 0 }

// copyPositionVersion is the first byte of a stored CopyPosition. It differs from the first byte of
// a [Position], because the meta database stores both types together and they must be told apart.
const copyPositionVersion = 2

// AppendTo appends the position's binary form to dst.
func (p *CopyPosition) AppendTo(dst []byte) []byte {
	dst = appendBytes(append(dst, copyPositionVersion, byte(p.Stop)), p.Origin)
	return appendUints(dst, p.Through, p.Epoch, p.Version, p.Newest.Seq, uint64(p.Newest.Time), p.Selection, p.Step, p.Skipped)
}

// Decode reads what AppendTo wrote.
func (p *CopyPosition) Decode(b []byte) error {
	r := varint.NewReader(b)
	p.read(&r)
	if r.Failed() || r.Len() != 0 {
		return ErrMalformed
	}
	return nil
}

func (p *CopyPosition) read(r *varint.Reader) {
	if r.Byte() != copyPositionVersion {
		r.Fail()
	}
	*p = CopyPosition{
		Stop: CopyStop(r.Byte()), Origin: r.Text(),
		Through: r.Uint(), Epoch: r.Uint(), Version: r.Uint(),
		Newest: CopyPoint{Seq: r.Uint(), Time: int64(r.Uint())}, Selection: r.Uint(), Step: r.Uint(), Skipped: r.Uint(),
	}
}

func appendUints(dst []byte, values ...uint64) []byte {
	for _, v := range values {
		dst = binary.AppendUvarint(dst, v)
	}
	return dst
}

// AppendTo appends the record to dst.
func (c *Copy) AppendTo(dst []byte) []byte {
	dst = appendUints(append(dst, byte(KindCopy)), uint64(len(c.Msgs)))
	dst = binary.AppendVarint(binary.AppendVarint(dst, c.Time), c.Steady-c.Time)
	dst = c.To.AppendTo(c.From.AppendTo(appendBytes(dst, c.Key)))
	for i := range c.Msgs {
		m := &c.Msgs[i]
		dst = binary.AppendVarint(appendUints(dst, m.Seq, m.Floor), c.Time-m.Time)
		dst = appendBytes(appendBytes(appendBytes(dst, m.Subject), m.Header), m.Data)
	}
	first := c.First
	if c.Consumes {
		first = consumesMark
	}
	drop := c.Drop
	if c.Misses != (Misses{}) {
		drop = nil
		for _, n := range c.Misses.fields() {
			drop = append(drop, storage.Span{First: missesMark, Last: *n})
		}
	}
	dst = appendUints(dst, first, uint64(len(drop)))
	for _, s := range drop {
		dst = appendUints(dst, s.First, s.Last)
	}
	return AppendEpochs(dst, c.Epochs)
}

// Decode reads a record; headers and data alias b.
func (c *Copy) Decode(b []byte) error {
	r := newReader(b, KindCopy)
	n := r.Uint()
	*c = Copy{Time: r.Int()}
	c.Steady = c.Time + r.Int()
	c.Key = r.Text()
	c.From.read(&r)
	c.To.read(&r)
	if r.Failed() || n > uint64(r.Len())/6 {
		return malformed(KindCopy)
	}
	if n > 0 {
		c.Msgs = make([]CopyMsg, n)
	}
	subject := ""
	for i := range c.Msgs {
		m := &c.Msgs[i]
		m.Seq, m.Floor, m.Time = r.Uint(), r.Uint(), c.Time-r.Int()
		if s := r.Bytes(); string(s) != subject { // reuse the string if the subject repeats
			subject = string(s)
		}
		m.Subject, m.Header = subject, r.Bytes()
		if len(m.Header) == 0 {
			m.Header = nil
		}
		m.Data = r.Bytes()
	}
	c.First = r.Uint()
	if c.First == consumesMark {
		c.First, c.Consumes = 0, true
	}
	for n = r.Uint(); n > 0 && !r.Failed(); n-- {
		c.Drop = append(c.Drop, storage.Span{First: r.Uint(), Last: r.Uint()})
	}
	if fields := c.Misses.fields(); len(c.Drop) >= minMissesFields && c.Drop[0].First == missesMark {
		for i, n := range fields[:min(len(fields), len(c.Drop))] {
			*n = c.Drop[i].Last
		}
		c.Drop = nil
	}
	c.Epochs = ReadEpochs(&r)
	if r.Failed() {
		return malformed(KindCopy)
	}
	return nil
}
