package reduce

import (
	"bytes"
	"slices"

	"petiole/internal/fleet/rule"
)

// This file reads messages for rules without "read"; see [rule.Strict].

// trim removes what devices put around a bare number: blanks, a byte order mark, and C's final NUL.
func trim(payload []byte) []byte {
	return bytes.TrimSpace(bytes.TrimRight(bytes.TrimPrefix(payload, []byte(byteOrderMark)), "\x00"))
}

// compareStrictly applies a rule with "changes". A missing field counts as null.
func (r *Reducer) compareStrictly(m *Reading, out *outcome) {
	var buf [rule.MaxFields]sample
	samples, band := buf[:r.width()], r.rule.Deadband.Default
	present, isObject := r.takeSamples(samples, m.Data)

	r.key = shorten(append(r.key[:0], m.Subject...), maxGroup)
	e, isNew := r.findLast()
	switch {
	case e == nil:
		r.send(m, m.Data, out)
	case isNew || r.heartbeatDue(e.arrival, m.Arrival) || !slices.EqualFunc(e.samples, samples, func(last, next sample) bool { return last.covers(next, band) }):
		r.remember(e, isNew, samples, m.Arrival)
		r.send(m, m.Data, out)
	case isObject && present == 0:
		out.unreadable = noFields // a mistyped field must not look like a steady value
	default:
		out.unchanged = true
	}
}

// takeSamples fills samples. If it has compared fields, it returns a bit for each that is present, and true.
// A payload that is no JSON object is compared whole, so that a device's "ERR" gets through.
func (r *Reducer) takeSamples(samples []sample, payload []byte) (present uint8, isObject bool) {
	r.match(anySlot, true)
	repaired, p, isObject := r.picker.pickRepaired(payload)
	var fields [rule.MaxFields]field
	if r.rule.Fields == nil || !isObject {
		for i := range samples {
			fields[i] = field{present: true, text: repaired}
		}
		samples[0] = sampleOfWhole(payload, r.rule.Deadband.Default)
		r.see(groupKey{}, fields[:len(samples)])
		return 0, false
	}
	for i := range samples {
		if p[i] != nil {
			present |= 1 << i
			fields[i] = field{present: true, text: p[i]}
		}
		if !isNull(p[i]) {
			samples[i] = sampleOf(p[i], r.rule.Deadband.Default)
		}
	}
	r.matched |= uint64(present)
	r.see(groupKey{}, fields[:len(samples)])
	return present, true
}

// summariseStrictly applies a rule with "every". A message without a number is unreadable.
func (r *Reducer) summariseStrictly(m *Reading, out *outcome) {
	var fields [rule.MaxFields]field
	o := observation{time: m.Arrival, fields: fields[:r.width()]}
	var by []byte
	by, out.unreadable = r.observe(m, &o)
	key := keyOf(by)
	o.key = key
	r.see(key, o.fields)
	if out.unreadable == "" {
		r.summarise(m, &o, out)
	}
	if out.unreadable != "" {
		return
	}
	r.match(bySlot, by != nil)
	for i, f := range o.fields {
		r.match(i, f.isNumber)
		if !f.isNumber && !isNull(f.text) {
			r.noteSpoilt(1 << i)
		}
	}
}

// observe sets the fields and the time of o. It returns the value to group by, or why m is unreadable.
func (r *Reducer) observe(m *Reading, o *observation) (by []byte, reason string) {
	if r.rule.Fields == nil {
		o.fields[0] = strictField(trim(m.Data))
		if !o.hasNumber() {
			return nil, notNumber
		}
		return nil, ""
	}
	payload, p, isObject := r.picker.pickRepaired(m.Data)
	for i := range o.fields {
		o.fields[i] = strictField(p[i])
		if !isObject {
			o.fields[i] = field{present: true, text: payload}
		}
	}
	switch {
	case !isObject:
		reason = notObject
	case !o.hasValue():
		reason = noFields
	case !o.hasNumber():
		reason = noNumber
	case r.rule.Time != nil:
		o.time, reason = r.timeOf(p[timeSlot])
	}
	return p[bySlot], reason
}

func strictField(value []byte) field {
	n, ok := number(value)
	return field{value != nil, value, n, ok}
}
