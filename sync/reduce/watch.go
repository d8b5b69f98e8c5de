package reduce

import (
	"bytes"

	"petiole/internal/fleet/rule"
	"petiole/internal/fleet/sources"
)

// watcher collects what one message says about its sources. It changes no result.
type watcher struct {
	notify   func(sources.Message) // may be nil
	readings []sources.Reading
}

// Watch makes the reducer describe each message to notify, which must keep no part of its argument.
func (r *Reducer) Watch(notify func(sources.Message)) { r.watcher.notify = notify }

func (w *watcher) report(m *Reading) {
	if len(w.readings) > 0 && !m.Control {
		w.notify(sources.Message{Subject: m.Subject, Time: m.Arrival, Readings: w.readings, Birth: m.birth})
	}
	clear(w.readings) // they refer to the message
	w.readings = w.readings[:0]
}

// see describes a reading with fields. A key taken from an observation would move its fields to the heap.
func (r *Reducer) see(key groupKey, fields []field) {
	if w := &r.watcher; w.notify != nil {
		w.readings = append(w.readings, sources.Reading{Key: key.text, Values: r.valuesOf(fields)})
	}
}

// seeTag describes a tag. Text counts as missing, because a gateway may send only the tags that have changed.
func (r *Reducer) seeTag(t *tag, fields []field) {
	if w := &r.watcher; w.notify != nil {
		values := r.valuesOf(fields)
		values.Text = 0
		w.readings = append(w.readings, sources.Reading{Key: t.name[:max(t.byLen-1, 0)], Tag: t.ownName(), Values: values})
	}
}

// seeNoTag describes a message without tags. An empty list or a keep-alive is no sign of another format.
func (r *Reducer) seeNoTag(payload []byte) {
	has := func(text string) bool { return bytes.Contains(payload, []byte(text)) }
	empty := has("[]") || isBlank(tidy(payload)) || r.rule.Read == rule.OPCUA && (has(`"ua-`) || has(`"Payload"`))
	r.see(groupKey{}, []field{{present: empty}})
}

func (r *Reducer) valuesOf(fields []field) (v sources.Values) {
	for i := range fields {
		f, bit := &fields[i], uint8(1)<<i
		switch {
		case !f.present:
			continue
		case f.isNumber:
			v.Usable |= bit
		case isBlank(f.text):
			v.Blank |= bit
		case r.rule.Every == 0:
			v.Usable |= bit
		default:
			v.Text |= bit
		}
		v.Alive = v.Alive || f.isNumber || r.rule.Changes && !isNull(f.text)
	}
	return v
}

// isBlank matches what devices send while they are switched off.
func isBlank(value []byte) bool {
	if len(value) >= 2 && value[0] == '"' {
		value = value[1 : len(value)-1]
	}
	return len(value) == 0 || string(value) == null || isWord(value, "unavailable") || isWord(value, "unknown")
}
