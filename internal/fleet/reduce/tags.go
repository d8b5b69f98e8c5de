package reduce

import (
	"bytes"
	"slices"
	"time"

	"petiole/internal/fleet/reduce/rule"
)

// MaxTags is the most tags of one message.
const MaxTags = 10_000

// tag is one of the named readings in a message.
type tag struct {
	name  []byte // as text
	value []byte // as JSON
	time  int64
}

// tagReader collects the tags of one message. They share the payload's memory.
type tagReader struct {
	arrival int64
	zone    *time.Location

	tags    []tag
	badName bool // a tag was left out for its name

	// These are for [Reducer.noteTags].
	hasValue, hasTime, oddQuality bool
	published                     []publication

	lastTime struct { // the tags of one poll mostly share their time
		text []byte
		at   int64
		ok   bool
	}
}

// read finds the tags in the [Repair] of a payload. It returns why the message is unreadable, or "". A bad
// name costs only its own tag, because a gateway would repeat it in every message.
func (t *tagReader) read(r *rule.Rule, payload []byte) (reason string) {
	if payload = tidy(payload); !t.scan(r, payload) {
		payload = nullNonFinite(payload)
		if !t.scan(r, payload) && isBroken(payload) {
			return brokenJSON
		}
	}
	switch {
	case len(t.tags) > MaxTags:
		t.tags = nil
		return manyTags
	case t.badName:
		return badName
	}
	return ""
}

// scan collects no tag, and returns false, unless the payload is JSON of the format's type.
func (t *tagReader) scan(r *rule.Rule, payload []byte) (ok bool) {
	switch r.Read {
	case rule.OPCUA:
		s := scanner{text: payload}
		ok = t.readOPCUA(&s) && s.at == len(payload)
	case rule.SenML:
		t.hasTime = true // a record without one means the present
		ok = t.readSenML(payload)
	default:
		ok = t.readList(payload, &r.Layout)
	}
	if !ok {
		*t = tagReader{arrival: t.arrival, zone: t.zone}
	}
	return ok
}

// add takes a tag whose name has two parts. A nil value is null.
func (t *tagReader) add(prefix, name, value []byte, at int64) {
	switch {
	case len(t.tags) > MaxTags:
		return
	case len(prefix)+len(name) > maxGroup:
		t.badName = true
		return
	case len(prefix) > 0:
		name = slices.Concat(prefix, name)
	}
	if value == nil {
		value = []byte(null)
	}
	t.tags = append(t.tags, tag{name, value, at})
}

// nameOf returns the text of a JSON value that is part of a name. It is empty for a missing one.
func (t *tagReader) nameOf(value []byte) (text []byte, ok bool) {
	key := keyOf(value)
	t.badName = t.badName || key.kind == byInvalid
	return key.text, key.kind != byInvalid
}

// timeOr returns the time in a JSON value, or fallback if it has none.
func (t *tagReader) timeOr(value []byte, fallback int64) int64 {
	last := &t.lastTime
	if !bytes.Equal(value, last.text) {
		last.text = value
		last.at, last.ok = ParseTime(unquote(value), t.zone)
	}
	if last.ok {
		t.hasTime = true
		return last.at
	}
	return fallback
}

// readList reads an array that has an object for each tag.
func (t *tagReader) readList(payload []byte, l *rule.Layout) bool {
	const array, name, value, stamp, good = 0, 1, 2, 3, 4 // slots
	outer, _ := pickerOf(target{l.Array, array}, target{l.Time, stamp}).pick(payload)
	if l.Array == nil {
		outer[array] = payload
	}
	common := t.timeOr(outer[stamp], t.arrival)
	parts := pickerOf(target{l.Name, name}, target{l.Value, value}, target{l.Time, stamp}, target{l.Good, good})
	var next picked
	return scanRecords(outer[array], func(name, value []byte) { parts.take(&next, name, value) }, func() {
		p := next
		next = picked{}
		text, ok := t.nameOf(p[name])
		if !ok || isNull(p[name]) {
			return
		}
		t.hasValue = t.hasValue || p[value] != nil
		switch string(p[good]) {
		case "", null, "true":
		case "false":
			p[value] = nil
		default:
			t.oddQuality = true
		}
		at := common
		if !isNull(p[stamp]) {
			at = t.timeOr(p[stamp], t.arrival)
		}
		t.add(nil, text, p[value], at)
	})
}

// appendTo adds the tag to the payload of a change. The caller ends that with tagsEnd.
func (t *tag) appendTo(b []byte) []byte {
	separator := ","
	if len(b) == 0 {
		separator = `{"tags":[`
	}
	b = AppendString(append(append(b, separator...), `{"name":`...), string(t.name))
	b = append(append(b, `,"value":`...), t.value...)
	b = time.Unix(0, t.time).UTC().AppendFormat(append(b, `,"time":"`...), time.RFC3339Nano)
	return append(b, `"}`...)
}

const tagsEnd = "]}"
