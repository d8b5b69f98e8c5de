// Package imports copies streams from a hub to its edges. It serves imports, and the mirrors and
// sources at an edge whose origin is a limits stream of the hub. README.md describes the protocol.
//
//	edge                                          hub
//	  │ control: want ────────────────────────────►│  checks the right to read
//	  │◄──────── lane: want's ID, grant, changes … │  the stream's leader reads; other nodes relay
//	  │ control: have, check ─────────────────────►│
//	  │◄─────────────────── lane: check, changes … │
//	  │◄────────────── control: end ──────────────►│
package imports

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/base/subject"
	"petiole/internal/base/varint"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/storage"
	"petiole/sync/auth"
	"petiole/sync/frame"
)

// Frame types. On the control lane, each frame begins with the feed's ID.
const (
	typeWant    frame.Type = 0x40 // edge → hub: requests a feed; the hub also begins the feed's lane with this type, carrying only the ID
	typeGrant   frame.Type = 0x41 // hub → edge: describes the stream; sent again when the stream's configuration or damage changes
	typeChanges frame.Type = 0x42 // hub → edge: a batch of messages
	typeCheck   frame.Type = 0x43 // edge → hub: message counts in sequence ranges; hub → edge: its own counts or sequences in those ranges
	typeHave    frame.Type = 0x44 // edge → hub: confirms that the oldest unconfirmed batch is stored
	typeEnd     frame.Type = 0x45 // either direction: ends the feed; the hub includes the reason
)

// domainTopic is the topic of the notice in which a hub names its configured JetStream domain. A hub
// without one sends none.
const domainTopic = "feed-domain"

// rightsTopic is the topic of the empty notice in which a hub says that an edge's rights have changed.
const rightsTopic = "feed-rights"

const (
	maxFilters = 256
	maxRanges  = 256       // limit on the sequence ranges in one typeCheck frame
	maxListed  = 512       // in its typeCheck response, the hub lists a range's sequences only if it has at most this many messages there
	maxContent = 128 << 20 // size limit in bytes for a frame on a feed's lane; a batch with the largest possible message fits
)

// want is an edge's request for a feed of one hub stream.
type want struct {
	Stream   string        `json:"stream"`
	Filters  []string      `json:"filters,omitempty"`
	Import   bool          `json:"import,omitempty"`   // true for an import, which also removes the messages that the hub removes; false for a mirror or source
	Building bool          `json:"building,omitempty"` // the edge's stream is being filled from the start
	Priority plan.Priority `json:"priority,omitempty"`
	// Consumer names the consumer that a mirror or a source will use if the stream gets interest retention. Only
	// an edge with hub_api sets it.
	Consumer string `json:"consumer,omitempty"`
	// RemovalsOnly asks for batches without messages, which treat Through as the stream's end.
	RemovalsOnly bool `json:"removals_only,omitempty"`
	// Consumed says that the import has durable consumers.
	Consumed bool `json:"consumed,omitempty"`
	// Orders says that the import brings orders; see orders.go.
	Orders bool `json:"orders,omitempty"`
	// Vouches is for how long the edge has given each offer of an order a receipt; see [Synced.VouchesFrom].
	Vouches time.Duration `json:"vouches,omitempty"`

	position
	// Protected is the position of the copy that clients see, if the import has `protect`. During a
	// rebuild that is another stream than the one which the feed fills.
	Protected *position `json:"protected,omitempty"`
	Known     uint64    `json:"known,omitempty"` // ID of the newest epoch of the stream that the edge knows; the hub sends only later ones
	// If the edge has copied nothing yet (Origin is empty), the feed starts at StartSeq or
	// StartTime.
	StartSeq  uint64     `json:"start_seq,omitempty"`
	StartTime *time.Time `json:"start_time,omitempty"`
}

// position says how far an edge has copied a stream; see [command.CopyPosition].
type position struct {
	Origin  string `json:"origin,omitempty"`
	Through uint64 `json:"through,omitempty"`
	Epoch   uint64 `json:"epoch,omitempty"`
	Version uint64 `json:"version,omitempty"`
	// NewestSeq and NewestTime identify the last message that the edge has copied.
	NewestSeq  uint64 `json:"newest_seq,omitempty"`
	NewestTime int64  `json:"newest_time,omitempty"`
}

func positionOf(p command.CopyPosition) position {
	return position{
		Origin:     p.Origin,
		Through:    p.Through,
		Epoch:      p.Epoch,
		Version:    p.Version,
		NewestSeq:  p.Newest.Seq,
		NewestTime: p.Newest.Time,
	}
}

func decodeWant(b []byte) (*want, error) {
	w := new(want)
	if err := json.Unmarshal(b, w); err != nil {
		return nil, malformed("want")
	}
	if !plan.ValidStream(w.Stream) || len(w.Filters) > maxFilters || !validSubjects(w.Filters) {
		return nil, malformed("want")
	}
	return w, nil
}

func validSubjects(list []string) bool {
	return !slices.ContainsFunc(list, func(s string) bool { return !subject.Valid(s) })
}

// grant is the hub's response to a request for a feed, and describes the hub's stream. Batches
// follow only if Valid says that the edge can continue from its position.
type grant struct {
	Origin  string           `json:"origin"`
	Config  api.StreamConfig `json:"config"`
	Valid   bool             `json:"valid"`
	Verdict verdict          `json:"verdict,omitempty"`
	// Epochs holds encoded epochs of the stream; see [command.Epoch]. If More is set, the edge
	// appends them to its own list. Otherwise they replace that list.
	Epochs []byte `json:"epochs,omitempty"`
	More   bool   `json:"more,omitempty"`
	Last   uint64 `json:"last,omitempty"` // the stream's last sequence
	// Shared is where the histories part, as far as the edge's newest message shows it. The edge uses
	// it if the epochs do not tell.
	Shared uint64 `json:"shared,omitempty"`
	// Created and Restored tell an import whether a stream of another identity comes from a backup.
	// Created is in Unix nanoseconds. Restored is set after the restore of this one stream.
	Created  int64    `json:"created,omitempty"`
	Restored bool     `json:"restored,omitempty"`
	Refills  bool     `json:"refills,omitempty"` // see [imports.Continuity]
	Ingests  bool     `json:"ingests,omitempty"` // edges export to the stream
	Gaps     api.Gaps `json:"gaps,omitempty"`
	// Rollback is [Acceptance.Rollback]. Only the hub's own request gets it.
	Rollback uint64 `json:"rollback,omitempty"`
	// Mirrors has the [api.ShortHash] of each stream at the hub that the stream mirrors unchanged; see [Edge.Circles].
	Mirrors []string `json:"mirrors,omitempty"`
	// Unmatched tells an import that no publish to the stream can match its filter.
	Unmatched bool `json:"unmatched,omitempty"`
	// Extent is only in the first grant of a mirror or a source.
	Extent api.Extent `json:"extent,omitzero"`
	// Lost tells an import which sequences the stream has lost to damage, as ranges from first to last.
	Lost [][2]uint64 `json:"lost,omitempty"`
	// Away tells an import which messages were for other computers of this edge.
	Away auth.Absence `json:"away,omitzero"`
	// Succeeded tells an import when its computer has replaced another, in Unix nanoseconds.
	Succeeded int64 `json:"succeeded,omitempty"`
	// Floors tells an import how far the consumers of that other computer had come.
	Floors []api.Floor `json:"floors,omitempty"`

	// Only an import of orders gets these fields.
	Now          int64         `json:"now,omitempty"`           // the hub's clock, in Unix nanoseconds
	Collected    bool          `json:"collected,omitempty"`     // another computer has replaced this one
	OrdersWithin time.Duration `json:"orders_within,omitempty"` // see [api.Import]
}

// decodeGrant decodes a grant frame, and also returns the hub's complete list of the stream's
// epochs. known is the list that the edge already has, which the frame may only extend.
func decodeGrant(b []byte, known []command.Epoch) (*grant, []command.Epoch, error) {
	g := new(grant)
	err := json.Unmarshal(b, g)
	r := varint.NewReader(g.Epochs)
	epochs := command.ReadEpochs(&r)
	if g.More {
		epochs = slices.Concat(known, epochs)
	}
	decoded := err == nil && !r.Failed()
	hasOrigin := g.Origin != "" && len(g.Origin) <= 64
	if !decoded || len(epochs) == 0 || !hasOrigin || !validSubjects(g.Config.Subjects) {
		return nil, nil, malformed("grant")
	}
	return g, epochs[max(len(epochs)-command.MaxEpochs, 0):], nil
}

// changes is one batch of a feed. It holds the hub's messages after the previous batch, up to the
// sequence through.
type changes struct {
	version, through uint64
	pending          uint64 // number of messages that match the filter and come after the sequence through
	current          bool   // the batch reaches the stream's last sequence, so the edge has caught up
	first, bytes     uint64 // the stream's first sequence and for an import its size in bytes
	// count is for an import the number of the stream's messages that match the filter, if current is set. For a
	// filtered mirror or source it is the number of sequences below first that the hub had not examined.
	count uint64
	msgs  []command.CopyMsg
}

func (c *changes) append(dst []byte) []byte {
	var current uint64
	if c.current {
		current = 1
	}
	dst = appendUints(dst, current, c.version, c.through, c.pending, c.first, c.bytes, c.count)
	dst = appendUints(dst, uint64(len(c.msgs)))
	var seq uint64
	var at int64
	for i := range c.msgs {
		m := &c.msgs[i]
		dst = appendUints(dst, m.Seq-seq, m.Seq-m.Floor)
		dst = binary.AppendVarint(dst, m.Time-at)
		dst = appendBytes(dst, m.Subject)
		dst = appendBytes(dst, m.Header)
		dst = appendBytes(dst, m.Data)
		seq, at = m.Seq, m.Time
	}
	return dst
}

// changesLayout describes what [changes.append] writes.
var changesLayout = &frame.Layout{Type: typeChanges, Walk: func(f *frame.Fields) {
	for range 7 {
		f.Uint(frame.ColumnShape)
	}
	for n := f.Uint(frame.ColumnShape); n > 0 && !f.Failed(); n-- {
		f.Uint(frame.ColumnShape)
		f.Uint(frame.ColumnShape)
		f.Message()
	}
}}

// moreChanges reports whether an encoded batch is not current, so that another one follows.
func moreChanges(b []byte) bool { return b[0] == 0 }

// decodeChanges returns a batch whose messages alias b. It leaves checking their order to the
// stream's state machine.
func decodeChanges(b []byte) (*changes, error) {
	r := varint.NewReader(b)
	c := &changes{
		current: r.Uint() == 1,
		version: r.Uint(),
		through: r.Uint(),
		pending: r.Uint(),
		first:   r.Uint(),
		bytes:   r.Uint(),
		count:   r.Uint(),
	}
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
		m.Seq = seq
		m.Floor = seq - min(r.Uint(), seq)
		at += r.Int()
		m.Time = at
		m.Subject = r.Text()
		m.Header = r.Bytes()
		m.Data = r.Bytes()
		if len(m.Header) == 0 {
			m.Header = nil
		}
	}
	if r.Failed() || r.Len() != 0 {
		return nil, malformed("changes")
	}
	return c, nil
}

// rangeCount is the number of messages that the edge or the hub has in a range of sequences. In its
// response the hub also lists its sequences in the range, if the two counts differ and the list is
// short.
type rangeCount struct {
	storage.Span
	count  uint64
	listed bool
	seqs   []uint64
}

func appendTallies(dst []byte, list []rangeCount) []byte {
	var end uint64
	for _, t := range list {
		count := t.count << 1
		if t.listed {
			count |= 1
		}
		dst = appendUints(dst, t.First-end, t.Last-t.First, count)
		at := t.First
		for _, seq := range t.seqs {
			dst = binary.AppendUvarint(dst, seq-at)
			at = seq + 1
		}
		end = t.Last
	}
	return dst
}

// decodeTallies decodes the body of a typeCheck frame. It fails unless the ranges are ascending and
// disjoint.
func decodeTallies(b []byte) (list []rangeCount, _ error) {
	r := varint.NewReader(b)
	for end := uint64(0); r.Len() > 0 && !r.Failed(); {
		var t rangeCount
		t.First = end + r.Uint()
		t.Last = t.First + r.Uint()
		count := r.Uint()
		t.count, t.listed = count>>1, count&1 == 1
		ascends := end < t.First && t.First <= t.Last
		listsTooMany := t.listed && t.count > maxListed
		if !ascends || t.Last > 1<<63+1<<62 || listsTooMany || len(list) == maxRanges {
			return nil, malformed("check")
		}
		for at := t.First; t.listed && uint64(len(t.seqs)) < t.count; {
			seq := at + r.Uint()
			if seq < at || seq > t.Last {
				return nil, malformed("check")
			}
			t.seqs = append(t.seqs, seq)
			at = seq + 1
		}
		list = append(list, t)
		end = t.Last
	}
	if r.Failed() {
		return nil, malformed("check")
	}
	return list, nil
}

// control returns a function that appends a control-lane frame for the feed with that ID.
func control(t frame.Type, id uint64, body []byte) func([]byte) []byte {
	return func(dst []byte) []byte {
		return frame.Append(dst, t, append(binary.AppendUvarint(nil, id), body...), false)
	}
}

// splitID returns the feed ID at the start of a frame's content, and the remaining bytes.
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
	code := frame.Code(r.Uint())
	text := r.Take(uint64(min(r.Len(), 1024)))
	return &frame.Error{Code: code, Text: escape.Line(string(text))}
}

func malformed(what string) error { return fmt.Errorf("%s: %w", what, frame.ErrMalformed) }

func mustJSON(v any) []byte {
	b, _ := json.Marshal(v) // cannot fail: the values hold only valid strings, numbers and times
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
