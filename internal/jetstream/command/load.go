package command

import (
	"encoding/binary"

	"petiole/internal/base/varint"
	"petiole/storage"
)

// KindLoad is the kind of [Load]. It is a stream's command. A replicated log has it only to record a
// [Recovery]. Its number leaves room for further session commands.
const KindLoad Kind = 104

// Load stores messages from a backup under their own sequences and timestamps.
type Load struct {
	// Time is the proposer's wall clock, and Steady its steady clock; see [Publish].
	Time, Steady int64
	// Through is a sequence that the stream has used when the record is applied, even if no message
	// has it. It may be 0.
	Through uint64
	// Origins says how far the stream had copied its mirror or sources.
	Origins []LoadedOrigin
	// Exports says how far the stream had stored the exports of edges.
	Exports []LoadedExport
	Msgs    []storage.Message // ascending; headers and data alias the record after Decode
	// State may be nil. It ends the record.
	State *LoadedState
}

// LoadedOrigin is the last sequence that a stream in a backup had copied from one origin.
type LoadedOrigin struct {
	Key     string // see stream.PrefixOrigin
	Through uint64
}

// LoadedExport is the position of an edge's export in a backup.
type LoadedExport struct {
	Edge string
	UID  [16]byte
	Position
}

// Size returns about how much memory the position needs. That is more than its binary form.
func (x *LoadedExport) Size() int { return 256 + len(x.Edge) + 32*len(x.History) + 20*len(x.Past) }

// AppendTo appends the binary form to dst. Backups have this form too.
func (x *LoadedExport) AppendTo(dst []byte) []byte {
	dst = append(appendBytes(dst, x.Edge), x.UID[:]...)
	return appendBytes(appendBytes(dst, x.Position.AppendTo(nil)), AppendIncarnationEnds(nil, x.Past))
}

// ReadLoadedExport reads what [LoadedExport.AppendTo] wrote. It fails r if the lists are longer than
// those of a stream.
func ReadLoadedExport(r *varint.Reader) (x LoadedExport) {
	const maxPart = 1 + 2*binary.MaxVarintLen64*PastSize
	x.Edge = r.Text()
	r.Fill(x.UID[:])
	position, past := r.Bytes(), r.Bytes()
	if max(len(position), len(past)) > maxPart || x.Decode(position) != nil {
		r.Fail()
		return x
	}
	var err error
	if x.Past, err = DecodeIncarnationEnds(past); err != nil || len(x.History) > HistorySize || len(x.Past) > PastSize {
		r.Fail()
	}
	return x
}

// AppendHead appends the record without c.Msgs and c.State. The caller then appends n messages with
// [AppendLoaded].
func (c *Load) AppendHead(dst []byte, n int) []byte {
	dst = appendUints(append(dst, byte(KindLoad)), uint64(n))
	dst = binary.AppendVarint(binary.AppendVarint(dst, c.Time), c.Steady-c.Time)
	dst = appendUints(dst, c.Through, uint64(len(c.Origins)))
	for _, o := range c.Origins {
		dst = appendUints(appendBytes(dst, o.Key), o.Through)
	}
	dst = appendUints(dst, uint64(len(c.Exports)))
	for i := range c.Exports {
		dst = c.Exports[i].AppendTo(dst)
	}
	return dst
}

// AppendLoaded appends one message of a [Load] record.
func AppendLoaded(dst []byte, m *storage.Message) []byte {
	return append(AppendLoadedHead(dst, m), m.Data...)
}

// AppendLoadedHead is AppendLoaded without the message's data, which must follow.
func AppendLoadedHead(dst []byte, m *storage.Message) []byte {
	dst = binary.AppendVarint(binary.AppendUvarint(dst, m.Seq), m.Time)
	return appendUints(appendBytes(appendBytes(dst, m.Subject), m.Header), uint64(len(m.Data)))
}

// AppendTo appends the whole record to dst.
func (c *Load) AppendTo(dst []byte) []byte {
	dst = c.AppendHead(dst, len(c.Msgs))
	for i := range c.Msgs {
		dst = AppendLoaded(dst, &c.Msgs[i])
	}
	if c.State != nil {
		dst = c.State.AppendTo(dst)
	}
	return dst
}

// Decode reads a record.
func (c *Load) Decode(b []byte) error {
	r := newReader(b, KindLoad)
	n := r.Uint()
	*c = Load{Time: r.Int()}
	c.Steady, c.Through = c.Time+r.Int(), r.Uint()
	for range r.Count(2) {
		c.Origins = append(c.Origins, LoadedOrigin{r.Text(), r.Uint()})
	}
	for range r.Count(32) {
		c.Exports = append(c.Exports, ReadLoadedExport(&r))
	}
	if r.Failed() || n > uint64(r.Len())/5 {
		return malformed(KindLoad)
	}
	if n > 0 {
		c.Msgs = make([]storage.Message, n)
	}
	subject := ""
	for i := range c.Msgs {
		m := &c.Msgs[i]
		m.Seq, m.Time = r.Uint(), r.Int()
		if s := r.Bytes(); string(s) != subject { // reuse the string if the subject repeats
			subject = string(s)
		}
		m.Subject, m.Header = subject, r.Bytes()
		if len(m.Header) == 0 {
			m.Header = nil
		}
		m.Data = r.Bytes()
	}
	if r.Len() > 0 {
		c.State = ReadLoadedState(&r)
	}
	return checkEnd(&r, KindLoad)
}
