package stream

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"petiole/internal/jetstream/command"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// This file finds a message of a site's edge by its origin headers. The rules of replay include all of it.

// originOrder orders the messages of one stream of an edge. It has the headers' text, because parsing
// that would slow each message down.
type originOrder struct {
	time []byte // RFC 3339 in UTC without the final "Z", which sorts as text
	seq  []byte // decimal
}

func (o *originOrder) compare(p *originOrder) int {
	if byTime := bytes.Compare(o.time, p.time); byTime != 0 {
		return byTime
	}
	return cmp.Or(cmp.Compare(len(o.seq), len(p.seq)), bytes.Compare(o.seq, p.seq))
}

// copyFrom gives o the value of p, in the memory that o owns.
func (o *originOrder) copyFrom(p *originOrder) {
	o.time, o.seq = append(o.time[:0], p.time...), append(o.seq[:0], p.seq...)
}

// fromEdgeName returns a header block from the value of [command.HeaderEdge] on, or nil. The other three lines
// of a valid origin follow that one.
func fromEdgeName(header []byte) []byte {
	const key = command.HeaderEdge + ": "
	for len(header) > 0 {
		_, header = cutLine(header)
		if hasPrefix(header, key) {
			return header[len(key):]
		}
	}
	return nil
}

// cutSource splits the result of fromEdgeName after the line of the edge's stream.
func cutSource(origin []byte) (source, rest []byte) {
	_, rest = cutLine(origin)
	_, rest = cutLine(rest)
	return origin[:len(origin)-len(rest)], rest
}

// These begin the two lines that follow an origin's source.
const seqKey, timeKey = command.HeaderSequence + ": ", command.HeaderTime + ": "

// read takes the text that follows seqKey, and reports whether it is valid. o then aliases it.
func (o *originOrder) read(text []byte) bool {
	n := 0
	for n < len(text) && text[n] != '\n' { // faster than IndexByte for a few digits
		n++
	}
	if n < len("\r") || !hasPrefix(text[n:], "\n"+timeKey) {
		return false
	}
	at := text[n+len("\n"+timeKey):]
	end := bytes.IndexByte(at, '\n') - len("Z\r")
	if end < 0 {
		return false
	}
	o.seq, o.time = text[:n-len("\r")], at[:end]
	return true
}

func hasPrefix(b []byte, prefix string) bool {
	return len(b) >= len(prefix) && string(b[:len(prefix)]) == prefix
}

// cutLine returns the first line without its CRLF, and the rest. Both are nil without a whole line.
func cutLine(b []byte) (line, rest []byte) {
	i := bytes.IndexByte(b, '\n')
	if i < 1 {
		return nil, nil
	}
	return b[:i-1], b[i+1:]
}

var errNoOriginal = errors.New("no message with that origin was found")

// originalSearch looks for the message with an origin. It assumes that an edge's messages are stored in their order.
type originalSearch struct {
	store   storage.Store
	subject storage.Filter
	edge    string // with its line's end; a stored message may lack the stream's name
	order   *originOrder
	reads   int // how many more messages it may read
}

// find returns the message, or errNoOriginal. Repeats come in the order of their originals, so it first
// tries the next one from the sequence hint on, unless that is 0. Then it bisects the stream.
func (s *originalSearch) find(hint uint64) (storage.Message, error) {
	st := s.store.State()
	low, high := st.First, st.Last+1
	for from := hint; low < high && s.reads > 0; from = 0 {
		if from == 0 {
			from = low + (high-low)/2
		}
		switch msg, order, err := s.next(from, high); {
		case errors.Is(err, errNoOriginal), err == nil && order > 0:
			high = from
		case err != nil || order == 0:
			return msg, err
		default:
			low = msg.Seq + 1
		}
	}
	return storage.Message{}, errNoOriginal
}

// next returns the edge's first message on the subject in [from, before), and how it compares with the origin.
func (s *originalSearch) next(from, before uint64) (msg storage.Message, order int, err error) {
	for ; from < before && s.reads > 0; from = msg.Seq + 1 {
		s.reads--
		if msg, err = s.store.LoadNext(s.subject, from); errors.Is(err, storage.ErrEOF) || err == nil && msg.Seq >= before {
			break
		} else if err != nil {
			return msg, 0, err
		}
		var o originOrder
		origin := fromEdgeName(msg.Header)
		if _, rest := cutSource(origin); hasPrefix(origin, s.edge) && hasPrefix(rest, seqKey) && o.read(rest[len(seqKey):]) {
			return msg, o.compare(s.order), nil
		}
	}
	return msg, 0, errNoOriginal
}

// FromPublisher reports whether a header stays as its publisher set it. Copies change the others.
// The IDs in the sinks' tables depend on the answer.
func FromPublisher(key []byte) bool {
	return string(key) == HeaderMsgID || !bytes.HasPrefix(key, []byte("Petiole-")) && !bytes.HasPrefix(key, []byte("Nats-"))
}

// sameContent reports whether two messages have the same payload, and the same headers of their publishers.
func sameContent(a, b *storage.Message) bool {
	fields := func(header []byte) (list [][]byte) {
		for key, value := range wire.Headers(header) {
			if FromPublisher(key) {
				list = append(list, key, value)
			}
		}
		return list
	}
	return bytes.Equal(a.Data, b.Data) && (bytes.Equal(a.Header, b.Header) || slices.EqualFunc(fields(a.Header), fields(b.Header), bytes.Equal))
}
