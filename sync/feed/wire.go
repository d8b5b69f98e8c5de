// Package feed copies streams from a hub to its edges. It serves imports, and the mirrors and
// sources at an edge whose origin is a limits stream of the hub. README.md describes the protocol.
//
//	edge                                          hub
//	  │ control: want ────────────────────────────►│  checks the right to read
//	  │◄──────── lane: want's ID, grant, changes … │  the stream's leader reads; other nodes relay
//	  │ control: have, check ─────────────────────►│
//	  │◄─────────────────── lane: check, changes … │
//	  │◄────────────── control: end ──────────────►│
package feed

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"petiole/internal/escape"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/plan"
	"petiole/internal/subject"
	"petiole/internal/varint"
	"petiole/storage"
	"petiole/sync/frame"
)

// Frame types. On the control lane, each frame begins with the feed's ID.
const (
	typeWant    frame.Type = 0x40 // edge → hub; with only the ID, also the first frame of the feed's lane
	typeGrant   frame.Type = 0x41 // hub → edge; repeated when the stream's configuration changes
	typeChanges frame.Type = 0x42 // hub → edge
	typeCheck   frame.Type = 0x43 // edge → hub: ranges; hub → edge: their contents
	typeHave    frame.Type = 0x44 // edge → hub: the oldest unconfirmed changes are stored
	typeEnd     frame.Type = 0x45 // either; the hub adds an error
)

const (
	maxFilters = 256
	maxRanges  = 256       // ranges in one check
	maxListed  = 512       // the hub lists the sequences of a range that has at most this many
	maxContent = 128 << 20 // bytes of a frame on a feed's lane; it covers a batch with the largest message
)

// want asks for a feed.
type want struct {
	Stream   string        `json:"stream"`
	Filters  []string      `json:"filters,omitempty"`
	Import   bool          `json:"import,omitempty"`   // the copy follows removals
	Building bool          `json:"building,omitempty"` // the copy reads the whole stream
	Priority plan.Priority `json:"priority,omitempty"`

	// Origin, Through, Epoch and Version are the copy's position.
	Origin  string `json:"origin,omitempty"`
	Through uint64 `json:"through,omitempty"`
	Epoch   uint64 `json:"epoch,omitempty"`
	Version uint64 `json:"version,omitempty"`
	Known   uint64 `json:"known,omitempty"` // the newest epoch in the copy's list
	// Without an Origin, the feed starts at StartSeq or StartTime.
	StartSeq  uint64     `json:"start_seq,omitempty"`
	StartTime *time.Time `json:"start_time,omitempty"`
}

func decodeWant(b []byte) (*want, error) {
	w := new(want)
	if json.Unmarshal(b, w) != nil || !plan.ValidStream(w.Stream) || len(w.Filters) > maxFilters ||
		slices.ContainsFunc(w.Filters, func(f string) bool { return !subject.Valid(f) }) {
		return nil, malformed("want")
	}
	return w, nil
}

// grant describes the hub's stream. Changes follow only if the position is valid.
type grant struct {
	Origin string           `json:"origin"`
	Config api.StreamConfig `json:"config"`
	Valid  bool             `json:"valid"`
	// Epochs continues the copy's list if More is set, and otherwise replaces it.
	Epochs []byte `json:"epochs,omitempty"`
	More   bool   `json:"more,omitempty"`
	Last   uint64 `json:"last,omitempty"` // the stream's last sequence
}

// decodeGrant returns a grant with the hub's whole list of epochs. known is the copy's list.
func decodeGrant(b []byte, known []command.Epoch) (*grant, []command.Epoch, error) {
	g := new(grant)
	err := json.Unmarshal(b, g)
	r := varint.NewReader(g.Epochs)
	epochs := command.ReadEpochs(&r)
	if g.More {
		epochs = slices.Concat(known, epochs)
	}
	if err != nil || r.Failed() || len(epochs) == 0 || g.Origin == "" || len(g.Origin) > 64 ||
		slices.ContainsFunc(g.Config.Subjects, func(s string) bool { return !subject.Valid(s) }) {
		return nil, nil, malformed("grant")
	}
	return g, epochs[max(len(epochs)-command.MaxEpochs, 0):], nil
}

// changes is a batch: the messages up to through that the hub has at one moment.
type changes struct {
	version, through uint64
	pending          uint64 // messages within the filter after through
	current          bool   // through is the stream's last sequence
	first, bytes     uint64 // the stream's first sequence and its size; only for imports
	count            uint64 // messages within the filter; only for imports, and only if current
	msgs             []command.CopyMsg
}

func (c *changes) append(dst []byte) []byte {
	var current uint64
	if c.current {
		current = 1
	}
	dst = appendUints(dst, current, c.version, c.through, c.pending, c.first, c.bytes, c.count, uint64(len(c.msgs)))
	var seq uint64
	var at int64
	for i := range c.msgs {
		m := &c.msgs[i]
		dst = binary.AppendVarint(appendUints(dst, m.Seq-seq, m.Seq-m.Floor), m.Time-at)
		dst = appendBytes(appendBytes(appendBytes(dst, m.Subject), m.Header), m.Data)
		seq, at = m.Seq, m.Time
	}
	return dst
}

// decodeChanges returns a batch whose messages alias b. The stream's machine checks their order.
func decodeChanges(b []byte) (*changes, error) {
	r := varint.NewReader(b)
	c := &changes{current: r.Uint() == 1, version: r.Uint(), through: r.Uint(), pending: r.Uint(), first: r.Uint(), bytes: r.Uint(), count: r.Uint()}
	n := r.Count(6)
	if n > command.MaxCopyMsgs {
		return nil, malformed("changes")
	}
	c.msgs = make([]command.CopyMsg, n)
	var seq uint64
	var at int64
	for i := range c.msgs {
		m := &c.msgs[i]
		seq += r.Uint()
		m.Seq, m.Floor = seq, seq-min(r.Uint(), seq)
		at += r.Int()
		m.Time, m.Subject, m.Header, m.Data = at, r.Text(), r.Bytes(), r.Bytes()
		if len(m.Header) == 0 {
			m.Header = nil
		}
	}
	if r.Failed() || r.Len() != 0 {
		return nil, malformed("changes")
	}
	return c, nil
}

// tally is the number of messages that one end has in a range. The hub adds their sequences if the
// edge's number differs, and they are few.
type tally struct {
	storage.Span
	count  uint64
	listed bool
	seqs   []uint64
}

func appendTallies(dst []byte, list []tally) []byte {
	var end uint64
	for _, t := range list {
		count := t.count << 1
		if t.listed {
			count |= 1
		}
		dst = appendUints(dst, t.First-end, t.Last-t.First, count)
		at := t.First
		for _, seq := range t.seqs {
			dst, at = binary.AppendUvarint(dst, seq-at), seq+1
		}
		end = t.Last
	}
	return dst
}

// decodeTallies returns ranges that are ascending and disjoint.
func decodeTallies(b []byte) (list []tally, _ error) {
	r := varint.NewReader(b)
	for end := uint64(0); r.Len() > 0 && !r.Failed(); {
		var t tally
		t.First = end + r.Uint()
		t.Last = t.First + r.Uint()
		count := r.Uint()
		t.count, t.listed = count>>1, count&1 == 1
		if t.First <= end || t.Last < t.First || t.Last > 1<<63+1<<62 || t.listed && t.count > maxListed || len(list) == maxRanges {
			return nil, malformed("check")
		}
		for at := t.First; t.listed && uint64(len(t.seqs)) < t.count; {
			seq := at + r.Uint()
			if seq < at || seq > t.Last {
				return nil, malformed("check")
			}
			t.seqs, at = append(t.seqs, seq), seq+1
		}
		list, end = append(list, t), t.Last
	}
	if r.Failed() {
		return nil, malformed("check")
	}
	return list, nil
}

// control returns a function that appends a frame of the control lane.
func control(t frame.Type, id uint64, body []byte) func([]byte) []byte {
	return func(dst []byte) []byte {
		return frame.Append(dst, t, append(binary.AppendUvarint(nil, id), body...), false)
	}
}

// splitID returns the ID at the start of a frame's content, and the rest.
func splitID(content []byte) (id uint64, body []byte, _ error) {
	id, n := binary.Uvarint(content)
	if n <= 0 {
		return 0, nil, malformed("a feed's ID")
	}
	return id, content[n:], nil
}

// appendFailure encodes the error that ends a feed.
func appendFailure(dst []byte, e *frame.Error) []byte {
	return append(binary.AppendUvarint(dst, uint64(e.Code)), e.Text[:min(len(e.Text), 1024)]...)
}

func decodeFailure(b []byte) *frame.Error {
	r := varint.NewReader(b)
	return &frame.Error{Code: frame.Code(r.Uint()), Text: escape.Line(string(r.Take(uint64(min(r.Len(), 1024)))))}
}

func malformed(what string) error { return fmt.Errorf("%s: %w", what, frame.ErrMalformed) }

func mustJSON(v any) []byte {
	b, _ := json.Marshal(v) // the documents hold only valid strings, numbers and times
	return b
}

func appendUints(dst []byte, values ...uint64) []byte {
	for _, v := range values {
		dst = binary.AppendUvarint(dst, v)
	}
	return dst
}

func appendBytes[T string | []byte](dst []byte, v T) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(v))), v...)
}

// signal wakes the reader of ch, which has a buffer of one.
func signal(ch chan<- struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
