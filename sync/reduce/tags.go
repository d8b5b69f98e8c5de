package reduce

import (
	"bytes"
	"cmp"
	"slices"
	"time"

	"petiole/internal/fleet/rule"
)

// MaxTags is the most tags of one message.
const MaxTags = 10_000

// undated is the time of a tag that has none, until [tagReader.finish].
const undated = -1

// tag is one of the named readings in a message.
type tag struct {
	name  []byte // as text
	value []byte // as JSON
	time  int64
	label label
	byLen int // the bytes at the name's start that are the value of the rule's "by" and a slash

	metric int // its index among the metrics of a Sparkplug message
}

// ownName returns the name without the value of the rule's "by".
func (t *tag) ownName() []byte { return t.name[t.byLen:] }

// tagReader collects the tags of one message. They share the payload's memory.
type tagReader struct {
	arrival int64
	rule    *rule.Rule

	tags []tag
	flaw string // why tags were left out

	// These are for [Reducer.noteTags].
	hasValue, hasTime, hasBy, hasListedQuality, oddQuality bool

	lastTime struct { // the tags of one poll mostly share their time
		text []byte
		at   int64
		ok   bool
	}
}

// read finds the tags in the [Repair] of a payload. It returns why the message is unreadable, or "". A bad
// name costs only its own tag, because a gateway would repeat it in every message.
func (t *tagReader) read(payload []byte) (reason string) {
	payload = tidy(payload)
	if !t.scan(payload) {
		payload = nullNonFinite(payload)
		if !t.scan(payload) && isBroken(payload) {
			return brokenJSON
		}
	}
	return t.finish()
}

// finish orders and dates the collected tags. It returns why the message is unreadable, or "".
func (t *tagReader) finish() (reason string) {
	if len(t.tags) > MaxTags {
		t.tags = nil
		return manyTags
	}
	if t.flaw != "" {
		t.tags = slices.DeleteFunc(t.tags, func(t tag) bool { return t.value == nil })
	}
	orderByTime(t.tags)
	for i := range t.tags {
		if t.tags[i].time == undated {
			t.tags[i].time = t.arrival
		}
	}
	return t.flaw
}

// scan collects no tag, and returns false, unless the payload is JSON of the format's type.
func (t *tagReader) scan(payload []byte) (ok bool) {
	switch t.rule.Read {
	case rule.OPCUA:
		s := scanner{text: payload}
		ok = t.readOPCUA(&s) && s.at == len(payload)
	case rule.SenML:
		t.hasTime = true // a record without one means the present
		ok = t.readSenML(payload)
	default:
		ok = t.readList(payload)
	}
	if !ok {
		*t = tagReader{arrival: t.arrival, rule: t.rule}
	}
	return ok
}

// add takes a tag whose name has two parts. A nil value is null.
func (t *tagReader) add(prefix, name, value []byte, at int64) {
	switch {
	case len(t.tags) > MaxTags:
		return
	case len(prefix)+len(name) > maxGroup:
		t.flaw = badName
		return
	case len(prefix) > 0:
		name = slices.Concat(prefix, name)
	}
	if value == nil {
		value = []byte(null)
	}
	t.tags = append(t.tags, tag{name: name, value: value, time: at})
}

// setBy puts a value of the rule's "by", which may be missing, before the names of the tags from first on.
// The first call for a tag counts. If the value is unusable, [tagReader.finish] removes the tag.
func (t *tagReader) setBy(first int, value []byte) {
	if value != nil {
		t.setKey(first, keyOf(value))
	}
}

func (t *tagReader) setKey(first int, key groupKey) {
	if key.kind == byNull {
		return
	}
	t.hasBy = true
	for i := first; i < len(t.tags); i++ {
		switch tag := &t.tags[i]; {
		case tag.byLen > 0:
		case key.kind == byInvalid:
			tag.value, t.flaw = nil, badKey
		case len(key.text) == 0:
		case len(key.text)+1+len(tag.name) > maxGroup:
			tag.value, t.flaw = nil, badName
		default:
			tag.name, tag.byLen = slices.Concat(key.text, []byte("/"), tag.name), len(key.text)+1
		}
	}
}

// takeBy sets by if the rule's "by" leads into a member.
func (t *tagReader) takeBy(by *[]byte, name, value []byte) {
	if path := t.rule.By; path != nil && path[0] == string(name) {
		*by = descend(value, path[1:])
	}
}

// setLabel labels the tags from first on. The first call for a tag counts.
func (t *tagReader) setLabel(first int, l label) {
	for i := first; l != 0 && i < len(t.tags); i++ {
		t.tags[i].label = cmp.Or(t.tags[i].label, l)
	}
}

// nameOf returns the text of a JSON value that is part of a name. It is empty for a missing one.
func (t *tagReader) nameOf(value []byte) (text []byte, ok bool) {
	key := keyOf(value)
	if key.kind == byInvalid {
		t.flaw = badName
	}
	return key.text, key.kind != byInvalid
}

// timeOr returns the time in a JSON value, or fallback if it has none.
func (t *tagReader) timeOr(value []byte, fallback int64) int64 {
	last := &t.lastTime
	if !bytes.Equal(value, last.text) {
		last.text = value
		last.at, last.ok = ParseTimeNear(unquote(value), t.rule.Zone, t.arrival)
	}
	if last.ok {
		t.hasTime = true
		return last.at
	}
	return fallback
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
