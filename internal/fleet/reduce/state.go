package reduce

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"

	"petiole/internal/fleet/reduce/decimal"
	"petiole/internal/fleet/reduce/rule"
	"petiole/internal/varint"
)

const (
	// stateVersion begins a head. It covers the entries too.
	stateVersion = 1

	// What [Reducer.Size] allows for a number, and for the driver's framing.
	maxVarint     = binary.MaxVarintLen64
	resultFraming = 4 * maxVarint
	changeFraming = 4
)

// ErrDamaged reports a stored state that no reducer can have written.
var ErrDamaged = errors.New("the reducer's state is damaged")

// Batch is what a reducer has done since the previous batch. Store it whole or not at all, together
// with the position of the last reading.
type Batch struct {
	Results []Result
	Changes []Change // each key at most once
	Head    []byte   // replaces the previous head
}

// Change sets one key of the stored state. An empty value deletes the key.
type Change struct {
	Key   string
	Value []byte
}

// Results returns the number of results in the next batch.
func (r *Reducer) Results() int { return len(r.results) }

// Size returns an upper bound of the next batch's bytes.
func (r *Reducer) Size() int { return r.maxEncoded() + r.resultBytes + r.table.changedBytes }

// Dirty reports whether anything has changed since the previous batch.
func (r *Reducer) Dirty() bool { return r.dirty }

// Take returns the next batch, whose values the caller must not change.
func (r *Reducer) Take() Batch {
	r.entries = uint64(len(r.table.queue))
	b := Batch{Results: r.results, Changes: slices.Grow([]Change(nil), len(r.table.changed)), Head: r.encode()}
	r.packed = nil
	for _, e := range r.table.changed {
		switch {
		case !e.removed:
			b.Changes = append(b.Changes, Change{storedKey(e.id), r.pack(e)})
		case e.stored:
			b.Changes = append(b.Changes, Change{Key: storedKey(e.id)})
		}
		e.changed, e.stored = false, true
	}
	r.results, r.resultBytes, r.dirty = nil, 0, false
	r.table.changed, r.table.changedBytes = nil, 0
	return b
}

// pack returns e's stored value. A window then has its statistics only in that form.
func (r *Reducer) pack(e *entry) []byte {
	r.text = e.encode(r.text[:0], r.rule)
	start := len(r.text)
	for i := range e.fields {
		r.text = e.fields[i].encode(r.text, r.rule.Stats)
	}
	value := bytes.Clone(r.text)
	if e.fields != nil {
		e.fields, e.packed, r.packed = nil, value[start:], append(r.packed, e)
	}
	return value
}

func (r *Reducer) unpack(e *entry) {
	if e.fields == nil {
		in := varint.NewReader(e.packed) // pack has written it, or Load has checked it
		e.fields, e.packed = r.decodeFields(&in), nil
	}
}

// Share lets the windows of the last batch use the store's immutable copies of their values, so that
// their statistics are in memory only once.
func (r *Reducer) Share(stored func(key string) []byte) {
	for _, e := range r.packed {
		if value := stored(storedKey(e.id)); bytes.HasSuffix(value, e.packed) {
			e.packed = value[len(value)-len(e.packed):]
		}
	}
	r.packed = nil
}

func storedKey(id uint64) string {
	var buf [maxVarint]byte
	return string(binary.AppendUvarint(buf[:0], id))
}

// Load continues from stored batches: the last head, and the keys that their changes leave, in any
// order. It retains the values. It fails with [ErrDamaged] or [rule.ErrTooNew].
func Load(storedHead []byte, state iter.Seq2[string, []byte]) (*Reducer, error) {
	h, err := decodeHead(storedHead)
	if err != nil {
		return nil, err
	}
	parsed, err := rule.Parse(h.ruleText)
	if errors.Is(err, rule.ErrTooNew) {
		return nil, err
	} else if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	r := New(parsed)
	r.head, r.dirty = h, false
	var open uint64
	for key, value := range state {
		e, ok := r.decodeEntry(key, value)
		if !ok || r.table.byKey[e.key] != nil {
			return nil, ErrDamaged
		}
		r.table.push(e)
		open += e.count
	}
	if open != h.counts.Open || uint64(len(r.table.queue)) != h.entries {
		return nil, ErrDamaged
	}
	return r, nil
}

// ReadHead returns the rule and the counts of a stored head.
func ReadHead(storedHead []byte) (ruleText string, c Counts, err error) {
	h, err := decodeHead(storedHead)
	return h.ruleText, h.counts, err
}

// head is the part of the state that every batch stores.
type head struct {
	ruleText               string
	counts                 Counts
	lastStamp, lastArrival int64
	serial                 uint64 // the last id or order given to an entry
	entries                uint64 // at the time of the batch
	restored               int64  // see [Reducer.MarkRestored]
	matched                uint64 // a bit for each slot; see [Reducer.Unmatched]
	spoilt                 uint64 // likewise; see [Reducer.noteSpoilt]
	spoiltAt               int64
}

// layout lists the fields in their stored order.
func (h *head) layout() ([]*uint64, []*int64, []*string) {
	c, u := &h.counts, &h.counts.LastUnreadable
	return []*uint64{&c.Summarised, &c.Open, &c.Sent, &c.Unchanged, &c.Skipped, &c.Unreadable, &c.Late, &c.Partial, &c.Untracked, &u.Seq, &h.serial, &h.entries, &h.matched, &h.spoilt},
		[]*int64{&u.Time, &h.lastStamp, &h.lastArrival, &h.restored, &h.spoiltAt},
		[]*string{&u.Reason, &h.ruleText}
}

func (h *head) maxEncoded() int {
	return 22*maxVarint + len(h.ruleText) + len(h.counts.LastUnreadable.Reason)
}

func (h *head) encode() []byte {
	b := append(make([]byte, 0, h.maxEncoded()), stateVersion)
	counts, times, texts := h.layout()
	for _, n := range counts {
		b = binary.AppendUvarint(b, *n)
	}
	for _, t := range times {
		b = binary.AppendVarint(b, *t)
	}
	for _, s := range texts {
		b = appendText(b, *s)
	}
	return b
}

func decodeHead(stored []byte) (h head, err error) {
	in := varint.NewReader(stored)
	version := in.Byte()
	counts, times, texts := h.layout()
	for _, n := range counts {
		*n = in.Uint()
	}
	for _, t := range times {
		*t = in.Int()
	}
	for _, s := range texts {
		*s = in.Text()
	}
	if version != stateVersion || in.Failed() || in.Len() > 0 {
		return head{}, ErrDamaged
	}
	return h, nil
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// maxEncoded bounds the size of e's [Change], however many more readings it takes.
func (e *entry) maxEncoded() int {
	const key = changeFraming + maxVarint
	if e.removed {
		return key
	}
	return key + len(e.key) + len(e.summary) + 8*maxVarint + len(e.fields)*(3*maxVarint+5*decimal.MaxEncoded) + len(e.samples)*(1+decimal.MaxEncoded)
}

// encode appends all but the statistics.
func (e *entry) encode(b []byte, r *rule.Rule) []byte {
	b = binary.AppendUvarint(appendText(b, e.key), e.order)
	if r.Changes {
		b = binary.AppendVarint(b, e.arrival)
		b = binary.AppendUvarint(append(b, e.shape.present, e.shape.renamed, e.shape.optional), uint64(e.shape.others.count))
		for _, s := range e.samples {
			b = s.encode(b)
		}
		return binary.AppendUvarint(b, e.shape.others.names)
	}
	b = binary.AppendVarint(binary.AppendVarint(b, e.end), e.due-e.end)
	for _, n := range []uint64{e.seq, e.lastSeq, e.count, e.late} {
		b = binary.AppendUvarint(b, n)
	}
	return append(b, e.summary[:]...)
}

func (r *Reducer) decodeEntry(key string, value []byte) (e *entry, ok bool) {
	id, _ := binary.Uvarint([]byte(key))
	in := varint.NewReader(value)
	e = &entry{id: id, stored: true, key: in.Text(), order: in.Uint()}
	if r.rule.Changes {
		e.lastSent = lastSent{in.Int(), make([]sample, r.width()), shape{in.Byte(), in.Byte(), in.Byte(), members{count: uint32(in.Uint())}}}
		for i := range e.samples {
			e.samples[i].decode(&in)
		}
		e.shape.others.names = math.MaxUint64 // an entry may lack them
		if in.Len() > 0 {
			e.shape.others.names = in.Uint()
		}
	} else {
		e.end = in.Int()
		e.due = e.end + in.Int()
		e.seq, e.lastSeq, e.count, e.late = in.Uint(), in.Uint(), in.Uint(), in.Uint()
		in.Fill(e.summary[:])
		e.packed = value[len(value)-in.Len():]
		r.decodeFields(&in) // only to check them
		if _, ok := parseKey(e.key); !ok {
			in.Fail()
		}
	}
	return e, !in.Failed() && in.Len() == 0 && key == storedKey(id) && max(id, e.order) <= r.serial
}

func (r *Reducer) decodeFields(in *varint.Reader) []aggregate {
	fields := make([]aggregate, r.width())
	for i := range fields {
		fields[i].decode(in, r.rule.Stats)
	}
	return fields
}

func (s *sample) encode(b []byte) []byte {
	if s.isNumber {
		return s.number.Sum().Encode(append(b, 1))
	}
	return append(append(b, 0), s.digest[:]...)
}

func (s *sample) decode(in *varint.Reader) {
	s.isNumber = in.Byte() == 1
	if s.isNumber {
		s.number = decodeNumber(in)
	} else {
		in.Fill(s.digest[:])
	}
}

// encode leaves out what the statistics do not need, because an open window is stored many times.
func (a *aggregate) encode(b []byte, stats rule.Stats) []byte {
	b = a.sum.Encode(binary.AppendUvarint(b, a.count))
	if stats&(rule.Min|rule.Max) != 0 {
		b = a.min.Sum().Encode(b)
		b = a.max.Sum().Encode(b)
	}
	if stats&(rule.First|rule.Last) != 0 {
		b = binary.AppendVarint(a.first.Sum().Encode(b), a.firstAt)
		b = binary.AppendVarint(a.last.Sum().Encode(b), a.lastAt)
	}
	return b
}

func (a *aggregate) decode(in *varint.Reader, stats rule.Stats) {
	a.count, a.sum = in.Uint(), decimal.Decode(in)
	if stats&(rule.Min|rule.Max) != 0 {
		a.min, a.max = decodeNumber(in), decodeNumber(in)
	}
	if stats&(rule.First|rule.Last) != 0 {
		a.first, a.firstAt = decodeNumber(in), in.Int()
		a.last, a.lastAt = decodeNumber(in), in.Int()
	}
}

func decodeNumber(in *varint.Reader) decimal.Number {
	n, ok := decimal.Decode(in).Number()
	if !ok {
		in.Fail()
	}
	return n
}
