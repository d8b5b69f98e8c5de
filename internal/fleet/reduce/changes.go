package reduce

import (
	"bytes"
	"crypto/sha256"
	"slices"
	"strings"

	"petiole/internal/fleet/reduce/decimal"
	"petiole/internal/fleet/reduce/rule"
)

// admitEvery says which of the untracked readings takes a place in a full table. If each did, a
// gateway that polls one subject too many would always push out the subject that comes next.
const admitEvery = 16

// lastSent is what a subject's next reading is compared with.
type lastSent struct {
	arrival int64
	samples []sample // one for each field
	shape   shape
}

// sample is a number, or the digest of any other value. So its size does not depend on the payload.
type sample struct {
	isNumber bool
	number   decimal.Number
	digest   [16]byte // zero for a missing field and for null
}

// sampleOf reads a JSON string as a number only for a deadband, because it may hold a version or an ID.
// Even then "0E17" is a hexadecimal code, unlike "1.2E+01".
func (r *Reducer) sampleOf(value []byte) sample {
	isCode := bytes.ContainsAny(value, "eE") && !bytes.ContainsAny(value, ".+-")
	if value[0] == '"' && (isCode || r.rule.Deadband == decimal.Number{}) {
		return digestOf(value)
	}
	if n, ok := number(value); ok {
		return sample{isNumber: true, number: n}
	}
	return digestOf(value)
}

func digestOf(value []byte) sample {
	digest := sha256.Sum256(value)
	return sample{digest: [16]byte(digest[:])}
}

// sendIfChanged applies a rule with "changes". It returns why the reading is unreadable, or "".
func (r *Reducer) sendIfChanged(m *Reading) (reason string) {
	var buf [rule.MaxFields]sample
	samples := buf[:r.width()]
	present, isObject := r.takeSamples(samples, m.Data)

	r.key = append(r.key[:0], m.Subject...)
	if len(r.key) > maxGroup {
		digest := sha256.Sum256(r.key)
		r.key = append(append(r.key[:0], ' '), digest[:]...) // no subject has a blank
	}
	e := r.table.byKey[string(r.key)]
	if e == nil && len(r.table.queue) >= r.maxKeys {
		r.counts.Untracked++
		if r.counts.Untracked%admitEvery != 1 {
			r.send(m)
			return ""
		}
	}
	switch {
	case e == nil:
		e = &entry{}
		r.insert(e)
	case r.heartbeatDue(e.arrival, m.Arrival) || !slices.EqualFunc(samples, e.samples, r.alike):
		r.serial++
		r.table.reorder(e, r.serial)
	case isObject && present == 0:
		return noFields // a mistyped field must not look like a steady value
	default:
		if isObject {
			r.noteShape(e, present, m.Data)
		}
		if e.shape.renamed != 0 {
			r.noteSpoilt(uint64(e.shape.renamed))
		}
		r.counts.Unchanged++
		return ""
	}
	e.arrival, e.samples = m.Arrival, append(e.samples[:0], samples...)
	r.table.touch(e)
	if isObject {
		r.noteShape(e, present, m.Data)
	}
	r.send(m)
	return ""
}

func (r *Reducer) send(m *Reading) {
	r.counts.Sent++
	r.emit(Result{strings.Clone(m.Subject), bytes.Clone(m.Header), bytes.Clone(m.Data), m.Time, m.Seq})
}

// takeSamples fills samples. If it has compared fields, it returns a bit for each that is present. A payload
// that is no JSON object is compared whole, so that a device's "ERR" gets through.
func (r *Reducer) takeSamples(samples []sample, payload []byte) (present uint8, isObject bool) {
	p, isObject := r.picker.pick(trim(payload))
	r.match(anySlot, true)
	if r.rule.Fields == nil || !isObject {
		samples[0] = r.sampleOfWhole(payload)
		return 0, false
	}
	for i := range samples {
		if p[i] != nil {
			present |= 1 << i
		}
		if !isNull(p[i]) {
			samples[i] = r.sampleOf(p[i])
		}
	}
	r.matched |= uint64(present)
	return present, true
}

// sampleOfWhole reads a payload as a number only for a deadband. Binary data may look like a number,
// or like blanks, and each of its bytes counts.
func (r *Reducer) sampleOfWhole(payload []byte) sample {
	if n, ok := number(trim(payload)); ok && r.rule.Deadband != (decimal.Number{}) {
		return sample{isNumber: true, number: n}
	}
	return digestOf(payload)
}

func (r *Reducer) alike(a, b sample) bool {
	if a.isNumber && b.isNumber {
		return a.number.Within(r.rule.Deadband, b.number)
	}
	return a == b
}

// heartbeatDue also holds if the clock has gone back by the heartbeat's length.
func (r *Reducer) heartbeatDue(sent, now int64) bool {
	return r.rule.Heartbeat > 0 && max(now-sent, sent-now) >= int64(r.rule.Heartbeat)
}
