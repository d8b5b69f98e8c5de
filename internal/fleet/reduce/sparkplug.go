package reduce

import (
	"cmp"
	"strings"

	"petiole/internal/fleet/reduce/sparkplug"
)

const _ = uint(sparkplug.MaxName - maxGroup) // a name that was cut is refused

// addSparkplug applies a rule with read=sparkplug. It gives m the subject that a source's births, data and deaths share.
func (r *Reducer) addSparkplug(m *Reading, out *outcome) {
	source, kind := sparkplug.ParseSubject(m.Subject)
	switch {
	case kind == "":
		r.match(anySlot, !strings.HasPrefix(m.Subject, sparkplug.Namespace+".")) // commands and STATE are no mistake
		return
	case m.Control, len(m.Data) == 0 && kind != sparkplug.KindDeath: // it only removes a stored or retained message
		return
	}
	switch m.Subject = source.TagSubject(); {
	case len(m.Subject) > maxGroup:
		out.unreadable = longGroup
	case kind == sparkplug.KindBirth:
		r.addBirth(m, source, out)
	case kind == sparkplug.KindData:
		r.addData(m, source, out)
	default:
		r.addDeath(m, source, out)
	}
}

func (r *Reducer) addBirth(m *Reading, source sparkplug.Source, out *outcome) {
	for _, e := range r.birthsOf(source) { // even a broken birth may have changed the aliases
		r.forgetBirth(e)
	}
	defined, err := sparkplug.Define(m.Data)
	if err != nil {
		out.unreadable = err.Error()
		return
	}
	out.unreadable = r.keepBirth(source, &birth{defined, m.Time})
	m.birth = true
	r.addMetrics(m, defined, out)
}

func (r *Reducer) addData(m *Reading, source sparkplug.Source, out *outcome) {
	if r.births.byKey[m.Subject] == nil {
		out.unreadable = r.recall(source, m.Time)
	}
	e := r.births.byKey[m.Subject]
	if e == nil {
		r.addMetrics(m, &sparkplug.Birth{}, out) // some nodes repeat names and types
		return
	}
	if e.due == dead {
		r.births.reschedule(e, alive)
	}
	r.addMetrics(m, e.birth.Birth, out)
}

func (r *Reducer) addMetrics(m *Reading, defined *sparkplug.Birth, out *outcome) {
	metrics, err := defined.Read(m.Data)
	if err != nil {
		out.unreadable = cmp.Or(out.unreadable, err.Error())
	}
	if len(metrics) == 0 { // such as the birth of a node whose devices have all tags
		return
	}
	reader := r.tagsOf(m, metrics)
	out.unreadable = cmp.Or(out.unreadable, reader.flaw)
	r.noteTags(m.Subject, &reader)
	r.reduceTags(m, reader.tags, out)
}

// addDeath makes the tags of a device null, or those of a node and its devices.
func (r *Reducer) addDeath(m *Reading, source sparkplug.Source, out *outcome) {
	r.recall(source.WithDevice(cmp.Or(source.Device, "*")), m.Time)
	if e := r.births.byKey[m.Subject]; e != nil && source.Device == "" && !e.birth.EndsWith(m.Data) {
		return
	}
	matched := r.matched // a death does not show whether the rule fits the readings
	for _, e := range r.birthsOf(source) {
		each := *m
		if e.key != m.Subject { // the headers may have a message's ID, and the hub would drop its repeats
			each.Subject, each.Header = e.key, nil
		}
		r.reduceTags(&each, r.tagsOf(m, e.birth.Nulls()).tags, out)
		r.births.reschedule(e, dead)
	}
	r.matched = matched
}

func (r *Reducer) tagsOf(m *Reading, metrics []sparkplug.Tag) tagReader {
	t := tagReader{arrival: m.Arrival, rule: r.rule, tags: r.tags[:0]}
	for _, metric := range metrics {
		name, value, next := metric.Name, metric.Value, len(t.tags)
		if len(name) <= sparkplug.MaxName {
			name = withoutNUL(toUTF8(name))
		}
		if metric.IsText {
			value = AppendString(nil, string(toUTF8(value)))
		}
		if t.add(nil, name, value, cmp.Or(metric.Time, undated)); len(t.tags) > next {
			t.tags[next].historical = metric.Historical
		}
		t.hasTime = t.hasTime || metric.Time != 0
	}
	t.flaw = t.finish()
	return t
}
