package reduce

import (
	"bytes"
	"cmp"
	"slices"

	"petiole/internal/base/decimal"
)

// sumSuffix names the sum of a record that also has a value. No valid name has its sign.
const sumSuffix = "#sum"

const newerSenML = `it needs an unknown extension of SenML: "bver" is above 10 and not 26, or a label ends in "_"`

// firstAbsolute is the lowest time of SenML, in seconds, that is not relative to the present (RFC 8428).
const firstAbsolute = 1 << 28

// senmlRecord has the JSON of a record's own members. A missing one is nil.
type senmlRecord struct{ n, t, u, v, vb, vs, vd, s, by []byte }

// senmlBases apply to their record and to the later ones of the message.
type senmlBases struct {
	name             []byte
	badName          bool
	time, value, sum addend
	resolved         int64 // the time of a record without its own, or 0
	unit             label
	by               groupKey // the base unit, if the rule has by=u
	tooNew           bool     // RFC 8428 forbids the use of the whole message
}

// addend is a base for numbers. The zero value adds nothing.
type addend struct {
	number  decimal.Number
	invalid bool
}

func addendOf(value []byte) addend {
	n, ok := number(value)
	return addend{n, !ok && value != nil}
}

// plus returns the sum with a value as JSON, or nil if there is no such sum.
func (a addend) plus(value []byte) []byte {
	if a == (addend{}) {
		return value
	}
	b := addendOf(value)
	if a.invalid || b.invalid {
		return nil
	}
	return a.number.Sum().Plus(b.number).Format(nil)
}

func (t *tagReader) readSenML(payload []byte) bool {
	var bases senmlBases
	var r senmlRecord
	ok := scanRecords(payload, func(name, value []byte) { t.takeLabel(&r, &bases, name, value) }, func() {
		t.addRecord(&r, &bases)
		r = senmlRecord{}
	})
	if bases.tooNew {
		t.tags, t.flaw = nil, newerSenML
	}
	return ok
}

func (t *tagReader) addRecord(r *senmlRecord, bases *senmlBases) {
	value, hasValue := r.value(bases)
	if !hasValue && r.s == nil || bases.badName {
		return
	}
	name, ok := t.nameOf(r.n)
	if !ok {
		return
	}
	first, at := len(t.tags), bases.timeOf(r.t, t.arrival)
	if hasValue {
		t.add(bases.name, name, value, at)
	}
	if r.s != nil {
		if hasValue {
			name = append(slices.Clip(name), sumSuffix...)
		}
		t.add(bases.name, name, bases.sum.plus(r.s), at)
	}
	t.setLabel(first, cmp.Or(labelOf(r.u), bases.unit))
	t.setBy(first, r.by)
	t.setKey(first, bases.by)
}

// timeOf returns the time of a record whose "t" may be missing.
func (b *senmlBases) timeOf(own []byte, arrival int64) int64 {
	if own != nil {
		return senmlTime(b.time, addendOf(own), arrival)
	}
	if b.resolved == 0 {
		b.resolved = senmlTime(b.time, addend{}, arrival)
	}
	return b.resolved
}

// knowsVersion accepts RFC 8428 and its drafts, and the secondary units of RFC 9100.
func knowsVersion(bver []byte) bool {
	n, _ := number(bver)
	return n.Compare(decimal.Whole(10)) <= 0 || n.Compare(decimal.Whole(26)) == 0
}

// takeLabel puts one member of a record into r or into the bases.
func (t *tagReader) takeLabel(r *senmlRecord, bases *senmlBases, name, value []byte) {
	t.takeBy(&r.by, name, value)
	switch string(name) {
	case "bver":
		bases.tooNew = bases.tooNew || !knowsVersion(value)
	case "bu":
		bases.unit = labelOf(value)
		if t.rule.By.Name() == "u" {
			bases.by = keyOf(value)
		}
	case "u":
		r.u = value
	case "bn":
		base, ok := t.nameOf(value)
		bases.name, bases.badName = base, !ok
	case "bt":
		bases.time, bases.resolved = addendOf(value), 0
	case "bv":
		bases.value = addendOf(value)
	case "bs":
		bases.sum = addendOf(value)
	case "n":
		r.n = value
	case "t":
		r.t = value
	case "v":
		r.v = value
	case "vb":
		r.vb = value
	case "vs":
		r.vs = value
	case "vd":
		r.vd = value
	case "s":
		r.s = value
	default:
		bases.tooNew = bases.tooNew || bytes.HasSuffix(name, []byte("_"))
	}
}

func (r *senmlRecord) value(bases *senmlBases) (value []byte, ok bool) {
	switch {
	case r.v != nil:
		return bases.value.plus(r.v), true
	case r.vb != nil:
		return r.vb, true
	case r.vs != nil:
		return r.vs, true
	case r.vd != nil:
		return r.vd, true
	}
	return nil, false
}

// senmlTime returns a record's time, or its arrival if that would not lie between 1970 and 2199.
func senmlTime(base, own addend, arrival int64) int64 {
	seconds, fits := base.number.Sum().Plus(own.number).Number()
	whole, billionths, ok := seconds.Abs().Split()
	switch nanos := int64(whole*1e9 + billionths); {
	case base.invalid || own.invalid || !fits || !ok || whole >= year2200, seconds.Negative() && nanos > arrival:
		return arrival
	case seconds.Negative():
		return arrival - nanos
	case whole < firstAbsolute:
		return arrival + nanos
	default:
		return nanos
	}
}
