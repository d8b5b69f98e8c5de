package reduce

import (
	"slices"

	"petiole/internal/base/decimal"
	"petiole/internal/fleet/rule"
)

// observation is one reading of a message: its fields, or one of its tags.
type observation struct {
	key    groupKey
	time   int64 // selects the window
	fields []field

	// These are set for a metric of Sparkplug.
	old      bool  // a later reading has come before it
	repeated bool  // it only prolongs a hold
	measured int64 // by the node's clock
	delay    int64 // for how long the node has buffered it, unless it is old
}

// field is the value of one of the rule's fields.
type field struct {
	present bool
	text    []byte

	number   decimal.Number // for summaries
	isNumber bool
}

func (o *observation) hasValue() bool {
	return slices.ContainsFunc(o.fields, func(f field) bool { return f.present })
}

func (o *observation) hasNumber() bool {
	return slices.ContainsFunc(o.fields, func(f field) bool { return f.isNumber })
}

// outcome collects what became of a message's readings.
type outcome struct {
	unreadable      string // the reason
	window          *entry // the one of its windows that closes last
	sent, unchanged bool
	late            bool
}

// count enters a message into the ledger, by the first outcome that applies.
func (r *Reducer) count(m *Reading, out *outcome) {
	switch c := &r.counts; {
	case out.unreadable != "":
		c.Unreadable++
		c.LastUnreadable = Unreadable{m.Seq, m.Arrival, out.unreadable}
	case out.window != nil:
		c.Open++
		out.window.msgs++
	case out.sent:
		c.Sent++
	case out.unchanged:
		c.Unchanged++
	default:
		c.Skipped++
	}
	if out.late {
		r.counts.Late++
	}
}

// summarises reports whether the rule's windows take the readings of m.
func (r *Reducer) summarises(m *Reading) bool { return r.rule.Every > 0 && !m.Control }

// addJSON applies a rule with read=json.
func (r *Reducer) addJSON(m *Reading, out *outcome) {
	r.match(anySlot, true)
	payload, p, isObject := r.picker.pickRepaired(m.Data)
	var fields [rule.MaxFields]field
	key := keyOf(p[bySlot])
	o := observation{key: key, time: m.Arrival, fields: fields[:r.width()]}
	switch {
	case !isObject && len(r.picker) > 0 && isBroken(payload):
		out.unreadable = brokenJSON
		return
	case o.key.kind == byInvalid:
		out.unreadable = badKey
		return
	}
	r.match(bySlot, p[bySlot] != nil)
	for i := range o.fields {
		switch {
		case r.rule.Fields == nil:
			o.fields[i] = r.fieldOf(i, payload)
		case !isObject: // such as a device's "ERR"
			o.fields[i] = field{present: true, text: payload}
		case p[i] != nil:
			o.fields[i] = r.fieldOf(i, p[i])
		}
	}
	r.see(key, o.fields)
	if r.rule.Changes && o.hasValue() {
		out.unchanged = !r.isNews(m, &o, r.bands)
		if !out.unchanged {
			r.send(m, m.Data, out)
		}
	}
	if !r.summarises(m) {
		return
	}
	if r.rule.Time != nil && (o.hasNumber() || !isNull(p[timeSlot])) {
		o.time, out.unreadable = r.timeOf(p[timeSlot])
	}
	if out.unreadable == "" {
		r.summarise(m, &o, out)
	}
}

// addTags applies a rule whose format has tags.
func (r *Reducer) addTags(m *Reading, out *outcome) {
	reader := tagReader{arrival: m.Arrival, rule: r.rule, tags: r.tags[:0]}
	out.unreadable = reader.read(m.Data)
	r.noteTags(m.Subject, &reader)
	if len(reader.tags) == 0 && out.unreadable == "" {
		r.seeNoTag(m.Data)
	}
	r.reduceTags(m, reader.tags, out)
}

// reduceTags gives the tags of one subject to both halves of the rule.
func (r *Reducer) reduceTags(m *Reading, tags []tag, out *outcome) {
	var changed []byte
	for i := range tags {
		t := &tags[i]
		o := observation{key: groupKey{byText, t.name}, time: m.Arrival, fields: []field{r.fieldOf(0, t.value)}}
		r.seeTag(t, o.fields)
		if r.rule.Time != nil {
			o.time = t.time
		}
		switch {
		case !r.rule.Changes:
		case r.isNews(m, &o, []rule.Band{r.rule.Deadband.For(t.name, t.ownName())}):
			changed = t.appendTo(changed)
		default:
			out.unchanged = true
		}
		if r.summarises(m) {
			r.summarise(m, &o, out)
		}
	}
	r.finishTags(m, tags, changed, out)
}

// maxScratch is the most bytes that a reducer keeps for the payload of the next change.
const maxScratch = 64 << 10

// finishTags sends the changes among the tags of one subject. It keeps both slices as scratch space.
func (r *Reducer) finishTags(m *Reading, tags []tag, changed []byte, out *outcome) {
	if len(changed) > 0 {
		r.send(m, append(changed, tagsEnd...), out)
		if cap(changed) <= maxScratch {
			r.changes = changed
		}
	}
	r.watcher.report(m)
	r.tags = tags
	clear(r.tags) // they refer to the message
}

// fieldOf reads the value of the field in a slot, and notes whether the rule can use it.
func (r *Reducer) fieldOf(slot int, value []byte) field {
	f := field{present: true, text: value}
	if r.rule.Every > 0 {
		f.number, f.isNumber = NumberOrBoolean(value)
	}
	r.match(slot, f.isNumber || r.rule.Changes)
	return f
}

// timeOf reads the rule's time field, or says why the message is unreadable.
func (r *Reducer) timeOf(value []byte) (t int64, reason string) {
	t, ok := ParseTimeNear(unquote(value), r.rule.Zone, r.lastArrival)
	switch {
	case value == nil:
		return 0, noTime
	case !ok:
		return 0, badTime
	}
	return t, ""
}
