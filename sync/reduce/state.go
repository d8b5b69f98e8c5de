package reduce

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"petiole/internal/base/varint"
	"petiole/internal/fleet/rule"
)

const (
	// stateVersion begins a head. The head's rule selects the encoding of the entries.
	stateVersion = 1
	// These precede a stored rule with later syntax; see [rule.Rule.SyntaxV2].
	newSyntax   = "v2 "
	newerSyntax = "v3 "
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
	Extras  []Change // likewise, but stored apart; see [Reducer.LoadExtras]
	Head    []byte   // replaces the previous head
	Doubts  Doubts   // among the results
}

// Change sets one key of the stored state. An empty value deletes the key.
type Change struct {
	Key   string
	Value []byte
}

// Results returns the number of results in the next batch.
func (r *Reducer) Results() int { return len(r.results) }

// Size returns an upper bound of the next batch's bytes.
func (r *Reducer) Size() int {
	orphans := min(len(r.orphans), maxOrphans) * (changeFraming + maxVarint)
	return r.maxEncoded() + orphans + r.resultBytes + r.windows.changedBytes + r.lasts.changedBytes + r.counters.changedBytes + r.births.changedBytes
}

// Dirty reports whether anything has changed since the previous batch.
func (r *Reducer) Dirty() bool { return r.dirty }

// Take returns the next batch, whose values the caller must not change.
func (r *Reducer) Take() Batch {
	r.entries = uint64(r.Keys())
	b := Batch{Results: r.results, Head: r.encode(), Extras: r.takeOrphans(), Doubts: r.doubts}
	r.packed, r.doubts = make([]*entry, 0, len(r.windows.changed)), Doubts{}
	b.Changes = slices.Grow(b.Changes, len(r.windows.changed)+len(r.lasts.changed)+len(r.counters.changed))
	b.Extras = slices.Grow(b.Extras, 2*len(r.counters.changed)) // their windows may have one too
	r.takePages(&b)
	for _, t := range r.tables() {
		r.takeChanges(&b, t)
	}
	r.results, r.resultBytes, r.dirty = nil, 0, false
	return b
}

func (r *Reducer) takeChanges(b *Batch, t *table) {
	for _, e := range t.changed {
		c := Change{Key: storedKey(e.id)}
		if !e.removed {
			c.Value = r.pack(e, t.kind)
		}
		if !e.removed || e.stored {
			b.Changes = append(b.Changes, c)
		}
		r.takeExtra(b, e, c)
		e.changed, e.leapsCounted, e.stored = false, false, true
	}
	clear(t.changed)
	t.changed, t.changedBytes = t.changed[:0], 0
}

// pack returns e's stored value. A window then has its statistics only in that form.
func (r *Reducer) pack(e *entry, kind entryKind) []byte {
	r.text = e.encode(r.text[:0], kind, r.rule)
	start := len(r.text)
	for i := range e.fields {
		r.text = e.fields[i].encode(r.text, r.rule)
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
	parsed, err := rule.Parse(h.plainRule())
	if errors.Is(err, rule.ErrTooNew) {
		return nil, err
	} else if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	r := New(parsed)
	r.head, r.dirty = h, false
	var open uint64
	for key, value := range state {
		e, kind, ok := r.decodeEntry(key, value)
		if !ok || r.tables()[kind].byKey[e.key] != nil {
			return nil, ErrDamaged
		}
		r.tables()[kind].push(e)
		open += e.msgs
	}
	if open != h.counts.Open || uint64(r.Keys()) != h.entries {
		return nil, ErrDamaged
	}
	return r, nil
}

// ReadHead returns the rule and the counts of a stored head.
func ReadHead(storedHead []byte) (ruleText string, c Counts, err error) {
	h, err := decodeHead(storedHead)
	return h.plainRule(), h.counts, err
}

func storedRule(r *rule.Rule) string {
	switch {
	case r.SyntaxV3() != "":
		return newerSyntax + r.String()
	case r.SyntaxV2() != "":
		return newSyntax + r.String()
	}
	return r.String()
}

func (h *head) plainRule() string {
	return strings.TrimPrefix(strings.TrimPrefix(h.ruleText, newSyntax), newerSyntax)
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
