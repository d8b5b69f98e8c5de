package reduce

import (
	"bytes"
	"encoding/binary"

	"petiole/internal/base/varint"
	"petiole/internal/fleet/sparkplug"
)

// A birth's entry is large, and rarely changes. What its messages change is stored in pages, which are extras: page 0
// has the [presence], and each further one has a few timelines. Their keys begin with the key of the entry.

const (
	pageTimelines = 4
	pageFraming   = changeFraming + 2*maxVarint
	maxPage       = pageFraming + pageTimelines*maxEncodedTimeline
)

// page is a part of a birth that the next batch must store.
type page struct {
	entry  *entry
	number int
}

func pageKey(id uint64, number int) string {
	var buf [2 * maxVarint]byte
	return string(binary.AppendUvarint(binary.AppendUvarint(buf[:0], id), uint64(number)))
}

func pagesOf(b *sparkplug.Birth) int { return 1 + (b.Metrics()+pageTimelines-1)/pageTimelines }

func (b *birth) page(number int) []timeline {
	return b.timelines[(number-1)*pageTimelines : min(number*pageTimelines, len(b.timelines))]
}

// touchPresence and touchTimeline put a part of a birth into the next batch.
func (t *birthTable) touchPresence(e *entry) { t.touchPage(e, 0) }

func (t *birthTable) touchTimeline(e *entry, metric int) { t.touchPage(e, 1+metric/pageTimelines) }

func (t *birthTable) touchPages(e *entry) {
	e.birth.assumed = false
	for number := range e.birth.changed {
		t.touchPage(e, number)
	}
}

func (t *birthTable) touchPage(e *entry, number int) {
	if e.birth.assumed {
		t.touchPages(e)
	}
	if !e.birth.changed[number] {
		e.birth.changed[number], t.pages = true, append(t.pages, page{e, number})
		t.changedBytes += maxPage
	}
}

// deletePages removes the stored pages of a birth that the table forgets.
func (t *birthTable) deletePages(e *entry) {
	for number := 0; e.stored && number < len(e.birth.changed); number++ {
		t.deletions = append(t.deletions, Change{Key: pageKey(e.id, number)})
		t.changedBytes += pageFraming
	}
}

func (r *Reducer) takePages(b *Batch) {
	t := &r.births
	b.Extras = append(b.Extras, t.deletions...)
	for _, p := range t.pages {
		born := p.entry.birth
		if born == nil { // it is forgotten
			continue
		}
		if p.number == 0 {
			r.text = born.encodeSource(r.text[:0])
		} else {
			r.text = encodeTimelines(r.text[:0], born.page(p.number))
		}
		born.changed[p.number] = false
		b.Extras = append(b.Extras, Change{pageKey(p.entry.id, p.number), bytes.Clone(r.text)})
	}
	clear(t.pages)
	t.pages, t.deletions = t.pages[:0], nil
}

// loadPage reads an extra if it is a page of one of the births, and returns that birth.
func loadPage(births map[uint64]*birth, key string, value []byte) *birth {
	k, in := varint.NewReader([]byte(key)), varint.NewReader(value)
	b, number := births[k.Uint()], k.Uint()
	switch {
	case b == nil || k.Failed() || number >= uint64(len(b.changed)):
		return nil
	case number == 0:
		b.decodeSource(&in)
	default:
		decodeTimelines(&in, b.page(int(number)))
	}
	return b
}

func encodeTimelines(b []byte, timelines []timeline) []byte {
	for i := range timelines {
		b = timelines[i].encode(b)
	}
	for i := range timelines {
		b = binary.AppendVarint(b, timelines[i].offset)
	}
	return b
}

func decodeTimelines(in *varint.Reader, timelines []timeline) {
	for i := range timelines {
		timelines[i].decode(in)
	}
	if in.Failed() {
		clear(timelines)
	}
	for i := range timelines {
		timelines[i].offset = in.Int()
	}
}

// layout lists what follows the presence in page 0.
func (b *birth) layout() [11]*int64 {
	return [...]*int64{
		&b.born, &b.told, &b.offset, &b.proven, &b.frozen, &b.polled,
		&b.nextSeq, &b.owed, &b.owedUntil, &b.disputed, &b.deathSeq,
	}
}

func (b *birth) encodeSource(dst []byte) []byte {
	dst = b.presence.encode(dst)
	for _, n := range b.layout() {
		dst = binary.AppendVarint(dst, *n)
	}
	return dst
}

func (b *birth) decodeSource(in *varint.Reader) {
	b.presence.decode(in)
	if in.Len() == 0 {
		b.assumeConnection()
		return
	}
	for _, n := range b.layout() {
		*n = in.Int()
	}
}

// assumeConnection fills in what a presence without its tail lacks. The birth's history and a late will may still come.
func (b *birth) assumeConnection() {
	b.born, b.told = millis(b.stamp-b.lag), millis(b.sent)
	b.owed, b.owedUntil = anySession, b.stamp+lateWill
}

// assumeTimelines fills in what a birth without pages lacks. It has had unknown readings since the birth, and has
// dated a death by its arrival.
func (b *birth) assumeTimelines(isDead bool, lastArrival int64) {
	b.heard, b.assumed = lastArrival, true
	b.assumeConnection()
	for i := range b.timelines {
		l := &b.timelines[i]
		l.spans = []span{{from: millis(b.stamp), to: millis(max(b.stamp, lastArrival)), flags: porous}}
		if isDead {
			l.shown = lastArrival
		}
	}
}

func (p *presence) encode(b []byte) []byte {
	for _, t := range [...]int64{p.heard, p.sent, p.lag, p.ended, p.silence} {
		b = binary.AppendVarint(b, t)
	}
	return appendFlag(b, p.superseded)
}

func (p *presence) decode(in *varint.Reader) {
	*p = presence{in.Int(), in.Int(), in.Int(), in.Int(), in.Int(), in.Byte() == 1}
}

func (e *entry) encodeBirth(b []byte) []byte {
	return e.birth.Encode(binary.AppendVarint(append(b, byte(e.due)), e.birth.stamp))
}

// decode reads an entry that the caller adds to the table.
func (t *birthTable) decode(e *entry, in *varint.Reader) {
	e.due = int64(in.Byte())
	stamp := in.Int()
	e.birth = newBirth(sparkplug.DecodeBirth(in), stamp)
	t.metrics += e.birth.weight()
	if e.due > alive || t.metrics > MaxKeys {
		in.Fail()
	}
}
