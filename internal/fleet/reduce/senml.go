package reduce

import "petiole/internal/fleet/reduce/decimal"

// firstAbsolute is the lowest time of SenML, in seconds, that is not relative to the present (RFC 8428).
const firstAbsolute = 1 << 28

// senmlRecord has the JSON of a record's own members. A missing one is nil.
type senmlRecord struct{ n, t, v, vb, vs, vd, s []byte }

// senmlBases apply to their record and to the later ones of the message.
type senmlBases struct {
	name             []byte
	badName          bool
	time, value, sum addend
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
	var next senmlRecord
	return scanRecords(payload, func(name, value []byte) { t.takeLabel(&next, &bases, name, value) }, func() {
		r := next
		next = senmlRecord{}
		value, hasValue := r.value(&bases)
		if !hasValue || bases.badName {
			return
		}
		if name, ok := t.nameOf(r.n); ok {
			t.add(bases.name, name, value, senmlTime(bases.time, addendOf(r.t), t.arrival))
		}
	})
}

// takeLabel puts one member of a record into r or into the bases.
func (t *tagReader) takeLabel(r *senmlRecord, bases *senmlBases, name, value []byte) {
	switch string(name) {
	case "bn":
		base, ok := t.nameOf(value)
		bases.name, bases.badName = base, !ok
	case "bt":
		bases.time = addendOf(value)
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
	return bases.sum.plus(r.s), r.s != nil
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
