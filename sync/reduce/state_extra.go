package reduce

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"iter"

	"petiole/internal/base/decimal"
	"petiole/internal/base/varint"
)

// An entry's extra has the values for which the entry's fixed layout has no room.
// It has the entry's key, and begins with the entry's checksum. So it lapses if the entry was changed without it.

// maxOrphans is how many extras without an entry one batch deletes.
const maxOrphans = 256

// maxLeap bounds a field's mark and dip, and so its doubt too. Most entries have none. If they counted it, a
// record would be full far sooner, and the edge would write more often.
const maxLeap = (5+len(doubt{}))*decimal.MaxEncoded + 1

// knownCounter is empty for an entry of another kind.
func (e *entry) knownCounter() counter {
	if e.counter == nil {
		return counter{}
	}
	return *e.counter
}

func (e *entry) hasLeaps() bool {
	c := e.knownCounter()
	for i := range c.bases {
		if c.bases[i].mark != nil || c.bases[i].dip != nil {
			return true
		}
	}
	return e.flaws != nil || len(c.outages) > 0
}

// maxExtra bounds the [Change] of an entry's extra, without its leaps.
func (r *Reducer) maxExtra(kind entryKind) int {
	const fixed = changeFraming + 2*maxVarint
	switch {
	case kind == counterEntry:
		return fixed + r.width()*(3*maxVarint+decimal.MaxEncoded+2)
	case kind == windowEntry && r.rule.Hold > 0:
		return fixed
	}
	return 0
}

// takeExtra adds the extra of an entry to the batch, given the entry's own change.
func (r *Reducer) takeExtra(b *Batch, e *entry, c Change) {
	var extra []byte
	if !e.removed && (e.counter != nil || e.flaws != nil) {
		r.text = e.encodeExtra(binary.AppendUvarint(r.text[:0], uint64(crc32.ChecksumIEEE(c.Value))))
		extra = bytes.Clone(r.text)
	}
	if extra != nil || e.hasExtra {
		b.Extras = append(b.Extras, Change{c.Key, extra})
	}
	e.hasExtra = extra != nil
}

func (r *Reducer) takeOrphans() (deletions []Change) {
	n := min(len(r.orphans), maxOrphans)
	deletions, r.orphans = r.orphans[:n:n], r.orphans[n:]
	return deletions
}

// LoadExtras completes [Load] with the keys that the batches' extras leave. It ignores those that do not
// fit their entries.
func (r *Reducer) LoadExtras(extras iter.Seq2[string, []byte], entryOf func(key string) []byte) {
	entries := map[string]*entry{}
	for _, t := range []*table{&r.windows, &r.counters} {
		for _, e := range t.queue {
			entries[storedKey(e.id)] = e
		}
	}
	births := map[uint64]*birth{}
	for _, e := range r.births.queue {
		births[e.id] = e.birth
	}
	paged := map[*birth]bool{}
	for key, extra := range extras {
		if b := loadPage(births, key, extra); b != nil {
			paged[b] = true
			continue
		}
		e, in := entries[key], varint.NewReader(extra)
		if e == nil {
			r.orphans = append(r.orphans, Change{Key: key})
			continue
		}
		e.hasExtra = true
		if in.Uint() == uint64(crc32.ChecksumIEEE(entryOf(key))) {
			e.decodeExtra(&in, r.width())
		}
	}
	for _, e := range r.births.queue {
		if !paged[e.birth] {
			e.birth.assumeTimelines(e.due == dead, r.lastArrival)
		}
		if e.birth.disputed != 0 {
			r.births.dispute(e)
		}
	}
}

func (e *entry) encodeExtra(b []byte) []byte {
	c, f := e.knownCounter(), e.knownFlaws()
	for i := range c.bases {
		b = c.bases[i].history.encode(b)
	}
	b = appendFlag(appendFlag(b, f.clockBack), f.doubts != nil)
	for i := range f.doubts {
		b = f.doubts[i].encode(b)
	}
	return encodeOutages(b, c.outages)
}

// decodeExtra ignores further bytes, so that a later version can add some.
func (e *entry) decodeExtra(in *varint.Reader, width int) {
	histories := make([]history, len(e.knownCounter().bases))
	for i := range histories {
		histories[i].decode(in)
	}
	var doubts []doubt
	clockBack := in.Byte() == 1
	if in.Byte() == 1 {
		for range width {
			doubts = append(doubts, decodeDoubt(in))
		}
	}
	outages := decodeOutages(in)
	if in.Failed() {
		return
	}
	if e.counter != nil {
		e.outages = outages
	}
	for i, h := range histories {
		e.bases[i].history = h
	}
	if clockBack || doubts != nil {
		e.flaws = &flaws{doubts, clockBack}
	}
}

func (h *history) encode(b []byte) []byte {
	b = binary.AppendVarint(binary.AppendVarint(binary.AppendVarint(h.usual.Encode(b), h.at), h.pause), h.credit)
	b = appendFlag(b, h.mark != nil)
	if m := h.mark; m != nil {
		b = m.doubt.encode(m.added.Encode(m.usual.Encode(m.value.Sum().Encode(b))))
	}
	b = appendFlag(b, h.dip != nil)
	if d := h.dip; d != nil {
		b = append(d.last.Sum().Encode(d.first.Sum().Encode(b)), d.rises)
	}
	return b
}

func (h *history) decode(in *varint.Reader) {
	h.usual, h.at, h.pause, h.credit = decimal.Decode(in), in.Int(), in.Int(), in.Int()
	if in.Byte() == 1 {
		h.mark = &beforeLeap{decodeNumber(in), decimal.Decode(in), decimal.Decode(in), decodeDoubt(in)}
	}
	if in.Byte() == 1 {
		h.dip = &dip{decodeNumber(in), decodeNumber(in), in.Byte()}
	}
}

func (d *doubt) encode(b []byte) []byte {
	for _, part := range d {
		b = part.Encode(b)
	}
	return b
}

func decodeDoubt(in *varint.Reader) (d doubt) {
	for kind := range d {
		d[kind] = decimal.Decode(in)
	}
	return d
}

func appendFlag(b []byte, set bool) []byte {
	if set {
		return append(b, 1)
	}
	return append(b, 0)
}
