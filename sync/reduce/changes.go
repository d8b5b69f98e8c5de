package reduce

import (
	"bytes"
	"crypto/sha256"
	"strings"

	"petiole/internal/base/decimal"
	"petiole/internal/fleet/rule"
)

// admitEvery says which of the untracked readings takes a place in a full table. If each did, a
// gateway that polls one subject too many would always push out the subject that comes next.
const admitEvery = 16

// lastSent is what the next reading of a subject and key is compared with.
type lastSent struct {
	arrival int64
	samples []sample // one for each field
}

// sample is a number, or the digest of any other value. So its size does not depend on the payload.
type sample struct {
	isNumber bool
	number   decimal.Number
	digest   [16]byte // zero for a missing field, and with a strict rule for null
}

// sampleOf reads a JSON string as a number only for a deadband, because it may hold a version or an ID.
// Even then "0E17" is a hexadecimal code, unlike "1.2E+01".
func sampleOf(value []byte, band rule.Band) sample {
	if bytes.HasPrefix(value, []byte(`"`)) && (band.IsZero() || bytes.ContainsAny(value, "eE") && !bytes.ContainsAny(value, ".+-")) {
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

// isNews reports whether a rule with "read" must send a reading, and then remembers its present fields.
// bands has one for each field.
func (r *Reducer) isNews(m *Reading, o *observation, bands []rule.Band) bool {
	r.key = sourceKey(r.key, m.Subject, o.key)
	e, isNew := r.findLast()
	return e == nil || r.compare(e, isNew, m, o, bands, false)
}

// compare is [Reducer.isNews] for the last values in e. With always, even an unchanged reading is news.
func (r *Reducer) compare(e *entry, isNew bool, m *Reading, o *observation, bands []rule.Band, always bool) bool {
	var samples [rule.MaxFields]sample
	news := always || r.heartbeatDue(e.arrival, m.Arrival)
	for i, f := range o.fields {
		switch {
		case !f.present:
			samples[i] = e.samples[i]
		case r.rule.Read == rule.JSON && r.rule.Fields == nil:
			samples[i] = sampleOfWhole(f.text, bands[i])
		default:
			samples[i] = sampleOf(f.text, bands[i])
		}
		news = news || !e.samples[i].covers(samples[i], bands[i])
	}
	if news {
		r.remember(e, isNew, samples[:], m.Arrival)
	}
	return news
}

// findLast returns the last values under r.key, or nil if the table has no room for them.
func (r *Reducer) findLast() (e *entry, isNew bool) {
	if e := r.lasts.byKey[string(r.key)]; e != nil {
		return e, false
	}
	if r.isFull(&r.lasts) {
		r.counts.Untracked++
		if r.counts.Untracked%admitEvery != 1 {
			return nil, false
		}
		r.ForgetLast()
	}
	e = &entry{lastSent: &lastSent{samples: make([]sample, r.width())}}
	r.insert(&r.lasts, e)
	return e, true
}

// remember records the values of a reading that is sent.
func (r *Reducer) remember(e *entry, isNew bool, samples []sample, arrival int64) {
	if !isNew {
		r.serial++
		r.lasts.reorder(e, r.serial)
	}
	e.arrival = arrival
	copy(e.samples, samples)
	r.lasts.touch(e)
}

// send emits a change with the subject, the headers and the timestamp of m.
func (r *Reducer) send(m *Reading, data []byte, out *outcome) {
	out.sent = true
	r.emit(Result{strings.Clone(m.Subject), bytes.Clone(m.Header), bytes.Clone(data), m.Time, m.Seq})
}

// sampleOfWhole reads a payload as a number only for a deadband. Binary data may look like a number,
// or like blanks, and each of its bytes counts.
func sampleOfWhole(payload []byte, band rule.Band) sample {
	if n, ok := number(trim(payload)); ok && !band.IsZero() {
		return sample{isNumber: true, number: n}
	}
	return digestOf(payload)
}

// covers reports whether next is no change from s.
func (s sample) covers(next sample, band rule.Band) bool {
	return s == next || s.isNumber && next.isNumber && band.Covers(s.number, next.number)
}

// heartbeatDue also holds if the clock has gone back by the heartbeat's length.
func (r *Reducer) heartbeatDue(sent, now int64) bool {
	return r.rule.Heartbeat > 0 && max(now-sent, sent-now) >= int64(r.rule.Heartbeat)
}
