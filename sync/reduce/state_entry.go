package reduce

import (
	"encoding/binary"

	"petiole/internal/base/decimal"
	"petiole/internal/base/varint"
	"petiole/internal/fleet/rule"
)

// A stored entry has its key, its order, its [entryKind], and the values of that kind. A strict rule has
// entries of only one kind, and leaves the kind out.

// maxEncoded bounds the size of e's [Change], however many more readings it takes.
func (t *table) maxEncoded(e *entry) int {
	const key = changeFraming + maxVarint
	if e.removed {
		return 2 * key // with its extra
	}
	if e.birth != nil {
		return key + len(e.key) + t.maxValue + e.birth.MaxEncoded()
	}
	return key + len(e.key) + t.maxValue
}

func (r *Reducer) maxValue(kind entryKind) int {
	perField := 1 + decimal.MaxEncoded
	switch kind {
	case counterEntry:
		perField += maxVarint
	case windowEntry:
		perField = 3*maxVarint + 5*decimal.MaxEncoded
		if r.rule.Stats&rule.Increase != 0 {
			perField += 2*maxVarint + decimal.MaxEncoded
		}
		if r.rule.Hold > 0 {
			perField += 3*maxVarint + 2*decimal.MaxEncoded
		}
	}
	return len(summaryID{}) + 9*maxVarint + r.width()*perField + r.maxExtra(kind)
}

// encode appends all but a window's statistics.
func (e *entry) encode(b []byte, kind entryKind, r *rule.Rule) []byte {
	b = binary.AppendUvarint(appendText(b, e.key), e.order)
	if r.Read != rule.Strict {
		b = append(b, byte(kind))
	}
	switch kind {
	case birthEntry:
		return e.encodeBirth(b)
	case lastEntry:
		return e.lastSent.encode(b)
	case counterEntry:
		for i := range e.bases {
			b = e.bases[i].encode(b)
		}
		return b
	}
	b = binary.AppendVarint(binary.AppendVarint(b, e.end), e.due-e.end)
	for _, n := range []uint64{e.seq, e.lastSeq, e.count, e.late} {
		b = binary.AppendUvarint(b, n)
	}
	if r.Read != rule.Strict {
		b = binary.AppendUvarint(b, e.msgs)
	}
	return append(b, e.summary[:]...)
}

func (r *Reducer) decodeEntry(key string, value []byte) (e *entry, kind entryKind, ok bool) {
	id, _ := binary.Uvarint([]byte(key))
	in := varint.NewReader(value)
	e = &entry{id: id, stored: true, key: in.Text(), order: in.Uint()}
	if r.rule.Read != rule.Strict {
		kind = entryKind(in.Byte())
	} else if r.rule.Changes {
		kind = lastEntry
	}
	switch {
	case kind == birthEntry && r.rule.Read == rule.Sparkplug:
		r.births.decode(e, &in)
	case kind == windowEntry && r.rule.Every > 0:
		r.decodeWindow(e, &in)
	case kind == lastEntry && r.rule.Changes:
		e.lastSent = &lastSent{}
		e.lastSent.decode(&in, r.width())
	case kind == counterEntry && r.rule.Stats&rule.Increase != 0:
		e.counter = &counter{bases: make([]base, r.width())}
		for i := range e.bases {
			e.bases[i].decode(&in)
		}
	default:
		in.Fail()
	}
	return e, kind, !in.Failed() && in.Len() == 0 && key == storedKey(id) && max(id, e.order) <= r.serial
}

func (r *Reducer) decodeWindow(e *entry, in *varint.Reader) {
	e.end = in.Int()
	e.due = e.end + in.Int()
	e.seq, e.lastSeq, e.count, e.late = in.Uint(), in.Uint(), in.Uint(), in.Uint()
	e.msgs = e.count
	if r.rule.Read != rule.Strict {
		e.msgs = in.Uint()
	}
	in.Fill(e.summary[:])
	e.packed = in.Rest()
	r.decodeFields(in) // only to check them
	if _, ok := parseKey(e.key); !ok {
		in.Fail()
	}
}

func (r *Reducer) decodeFields(in *varint.Reader) []aggregate {
	fields := make([]aggregate, r.width())
	for i := range fields {
		fields[i].decode(in, r.rule)
	}
	return fields
}

// encode writes zeros where a stored entry may describe a reading's members.
func (l *lastSent) encode(b []byte) []byte {
	b = append(binary.AppendVarint(b, l.arrival), 0, 0, 0, 0)
	for _, s := range l.samples {
		b = s.encode(b)
	}
	return append(b, 0)
}

func (l *lastSent) decode(in *varint.Reader, width int) {
	l.arrival, l.samples = in.Int(), make([]sample, width)
	in.Take(3)
	in.Uint()
	for i := range l.samples {
		l.samples[i].decode(in)
	}
	if in.Len() > 0 {
		in.Uint()
	}
}

func (b *base) encode(dst []byte) []byte {
	if !b.known {
		return append(dst, 0)
	}
	return binary.AppendVarint(b.value.Sum().Encode(append(dst, 1)), b.since)
}

func (b *base) decode(in *varint.Reader) {
	if in.Byte() == 1 {
		*b = base{known: true, value: decodeNumber(in), since: in.Int()}
	}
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
func (a *aggregate) encode(b []byte, r *rule.Rule) []byte {
	b = a.sum.Encode(binary.AppendUvarint(b, a.count))
	if r.Stats&(rule.Min|rule.Max) != 0 {
		b = a.min.Sum().Encode(b)
		b = a.max.Sum().Encode(b)
	}
	if r.Stats&(rule.First|rule.Last) != 0 {
		b = binary.AppendVarint(a.first.Sum().Encode(b), a.firstAt)
		b = binary.AppendVarint(a.last.Sum().Encode(b), a.lastAt)
	}
	if r.Stats&rule.Increase != 0 {
		b = binary.AppendUvarint(binary.AppendUvarint(a.growth.increase.Encode(b), a.growth.resets), a.growth.starts)
	}
	if h := &a.held; r.Hold > 0 {
		b = h.value.Sum().Encode(h.integral.Encode(binary.AppendUvarint(b, h.covered)))
		b = binary.AppendVarint(binary.AppendVarint(b, h.from), h.until)
	}
	return b
}

func (a *aggregate) decode(in *varint.Reader, r *rule.Rule) {
	a.count, a.sum = in.Uint(), decimal.Decode(in)
	if r.Stats&(rule.Min|rule.Max) != 0 {
		a.min, a.max = decodeNumber(in), decodeNumber(in)
	}
	if r.Stats&(rule.First|rule.Last) != 0 {
		a.first, a.firstAt = decodeNumber(in), in.Int()
		a.last, a.lastAt = decodeNumber(in), in.Int()
	}
	if r.Stats&rule.Increase != 0 {
		a.growth = growth{decimal.Decode(in), in.Uint(), in.Uint()}
	}
	if h := &a.held; r.Hold > 0 {
		*h = held{in.Uint(), decimal.Decode(in), decodeNumber(in), in.Int(), in.Int()}
		if h.from < 0 || h.holds() && h.until-h.from > r.Hold.Milliseconds() { // it would open windows without end
			in.Fail()
		}
	}
}

func decodeNumber(in *varint.Reader) decimal.Number {
	n, ok := decimal.Decode(in).Number()
	if !ok {
		in.Fail()
	}
	return n
}
