package reduce

import (
	"cmp"
	"strings"
	"time"

	"petiole/internal/fleet/sparkplug"
)

const _ = uint(sparkplug.MaxName - maxGroup) // a name that was cut is refused

// Why the rule cannot vouch for a source's tags. It still uses the message.
const (
	afterDeath      = "it comes after the death of its Sparkplug node or device; request a rebirth of the node"
	clockBack       = "the clock of its Sparkplug node has gone back; correct that clock, and request a rebirth of the node"
	timeContradicts = "its metrics' times contradict the order of the messages; correct the clock of its Sparkplug device, or let the node mark its history"
	timeFrozen      = "its metrics' times stand still, so a sum may lack equal values; let its Sparkplug node date each value"
	seqHole         = "its seq shows that an earlier message is lost; request a rebirth of its Sparkplug node"
	outOfOrder      = "its history comes after a long text that was not sent; request a rebirth of its Sparkplug node"
)

// presence is what a source's messages say about the source itself. Its times are nanoseconds.
type presence struct {
	heard, sent int64 // its last message, by the edge's clock and by the node's
	lag         int64 // how far the node's clock is behind the edge's, with the way between them
	ended       int64 // the time of the nulls that its tags last got
	silence     int64 // how long it had been silent when a birth came without a death
	superseded  bool  // a later birth has ended its definitions
}

// nodeTime returns what the node's clock shows at an arrival, unless it is fast or nearly right.
func (p *presence) nodeTime(arrival int64) int64 {
	if p.lag < int64(time.Second) {
		return arrival
	}
	return arrival - p.lag
}

// Swap is an edge's part in the replacement of a computer. The hub puts both computers' results for a node together.
// The values are stored.
type Swap int

// The parts.
const (
	NoSwap Swap = iota
	Replaced
	Successor
)

// SetSwap tells the reducer its edge's part.
func (r *Reducer) SetSwap(s Swap) { r.swap = s }

// hasPredecessor reports whether the hub may have results from before the timelines begin.
func (r *Reducer) hasPredecessor() bool { return r.swap == Successor || r.restored != 0 }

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
		r.hear(m, source, sparkplug.SeqOf(m.Data), out)
	case kind == sparkplug.KindData:
		r.addData(m, source, out)
		r.hear(m, source, r.decoder.Seq(), out)
	case source.Device != "":
		r.addDeath(m, source, out)
		r.hear(m, source, sparkplug.SeqOf(m.Data), out)
	default:
		r.addDeath(m, source, out)
	}
}

func (r *Reducer) addBirth(m *Reading, source sparkplug.NodeOrDevice, out *outcome) {
	defined, err := sparkplug.Define(m.Data)
	if err != nil { // even a broken birth may have changed the aliases
		defined, out.unreadable = &sparkplug.Birth{}, err.Error()
	}
	m.birth = true
	if e := r.births.byKey[m.Subject]; e != nil && source.Device == "" {
		r.births.reconnect(e, defined, m.Arrival)
	}
	former := r.birthsOf(source)
	for _, e := range former {
		r.supersede(m, e, defined, out)
	}
	if len(former)+defined.Metrics() > MaxResults { // each may give a result
		out.unreadable = manyMetrics
	}
	if out.unreadable != "" {
		return
	}
	out.unreadable = r.keepBirth(source, newBirth(defined, m.Time))
	r.addMetrics(m, r.births.current(m.Subject), defined, out)
}

// supersede ends a birth, and those of its tags that the new birth m does not define. A node's birth defines none of
// a device's tags.
func (r *Reducer) supersede(m *Reading, e *entry, next *sparkplug.Birth, out *outcome) {
	b := e.birth
	if b.superseded {
		return
	}
	b.silence = 0
	if e.due == alive {
		b.silence = m.Arrival - b.heard
	}
	if e.key != m.Subject {
		next = &sparkplug.Birth{}
	}
	r.endTags(m, e, b.Dropped(next), cmp.Or(sparkplug.TimeOf(m.Data), b.nodeTime(m.Arrival)), out)
	b.superseded = true
}

func (r *Reducer) addData(m *Reading, source sparkplug.NodeOrDevice, out *outcome) {
	if r.births.current(m.Subject) == nil {
		out.unreadable = r.recall(source, m.Time)
	}
	e := r.births.current(m.Subject)
	if e == nil {
		r.addMetrics(m, nil, &sparkplug.Birth{}, out) // some nodes repeat names and types
		return
	}
	r.addMetrics(m, e, e.birth.Birth, out)
	if e.due == dead { // the tags that have not changed since are null
		out.unreadable = cmp.Or(out.unreadable, afterDeath)
	}
}

// addMetrics takes the values of a birth or of a data message. e is nil if the table lacks the source.
func (r *Reducer) addMetrics(m *Reading, e *entry, defined *sparkplug.Birth, out *outcome) {
	metrics, err := r.decoder.Read(defined, m.Data)
	if err != nil {
		out.unreadable = cmp.Or(out.unreadable, err.Error())
	}
	report := r.newReport(m, e, metrics)
	if len(metrics) == 0 { // such as the birth of a node whose devices have all tags
		return
	}
	reader := r.tagsOf(m, metrics)
	out.unreadable = cmp.Or(out.unreadable, reader.flaw)
	r.noteTags(m.Subject, &reader)
	report.redate(reader.tags, metrics, out)
	for i := range reader.tags {
		r.reduceMetric(&report, &reader.tags[i], &metrics[reader.tags[i].metric], out)
	}
	r.finishTags(m, reader.tags, report.changed, out)
	clear(metrics) // they refer to the message
}

func (r *Reducer) addDeath(m *Reading, source sparkplug.NodeOrDevice, out *outcome) {
	r.recall(source.WithDevice(cmp.Or(source.Device, "*")), m.Time)
	if e := r.births.current(m.Subject); e != nil && source.Device == "" && r.births.defers(m, e) {
		return
	}
	r.die(m, source, out)
}

// die makes the tags of a device null, or those of a node and its devices.
func (r *Reducer) die(m *Reading, source sparkplug.NodeOrDevice, out *outcome) {
	for _, e := range r.birthsOf(source) {
		r.births.endDispute(e)
		if b := e.birth; !b.superseded {
			r.endTags(m, e, b.Dropped(&sparkplug.Birth{}), r.timeOfDeath(m, source, b), out)
		}
	}
}

func (r *Reducer) timeOfDeath(m *Reading, source sparkplug.NodeOrDevice, b *birth) int64 {
	switch {
	case source.Device != "":
		return cmp.Or(sparkplug.TimeOf(m.Data), b.nodeTime(m.Arrival))
	case r.swap == Replaced: // the node may have been born at the successor meanwhile
		return cmp.Or(b.sent, b.stamp) + tick
	}
	return b.nodeTime(m.Arrival) // a will has the time at which the node has connected
}

// endTags makes some of a source's tags null, and counts the source as dead.
func (r *Reducer) endTags(cause *Reading, e *entry, nulls []sparkplug.Tag, at int64, out *outcome) {
	m, matched := *cause, r.matched
	if e.key != m.Subject || m.birth { // the headers may have a message's ID, and the hub would drop its repeats
		m.Subject, m.Header, m.birth = e.key, nil, false
	}
	var changed []byte
	tags := r.tagsOf(&m, nulls).tags
	for i := range tags {
		t, index := &tags[i], nulls[tags[i].metric].Index
		l := &e.birth.timelines[index]
		t.time = max(at, l.shown+tick, l.latest*millisecond+tick)
		o := observation{key: groupKey{byText, t.name}, time: m.Arrival, fields: []field{r.fieldOf(0, t.value)}}
		r.seeTag(t, o.fields)
		if r.rule.Changes && r.isNewsOf(l, &m, &o, l.outdated) {
			changed, e.birth.ended = l.show(changed, t), max(e.birth.ended, t.time)
			r.births.touchTimeline(e, index)
		} else if r.rule.Changes {
			out.unchanged = true
		}
		if r.rule.Hold > 0 {
			r.summarise(&m, &o, out)
		}
	}
	r.finishTags(&m, tags, changed, out)
	r.matched = matched // nulls do not show whether the rule fits the readings
	if e.due == alive {
		r.births.reschedule(e, dead)
	}
	r.births.touchPresence(e)
}

func (r *Reducer) tagsOf(m *Reading, metrics []sparkplug.Tag) tagReader {
	t := tagReader{arrival: m.Arrival, rule: r.rule, tags: r.tags[:0]}
	for i := range metrics {
		metric := &metrics[i]
		name, value, next := metric.Name, metric.Value, len(t.tags)
		if len(name) <= sparkplug.MaxName {
			name = withoutNUL(toUTF8(name))
		}
		if metric.IsText {
			value = AppendString(nil, string(toUTF8(value)))
		}
		t.add(nil, name, value, cmp.Or(metric.Time, undated))
		if len(t.tags) > next {
			t.tags[next].metric = i
		}
		t.hasTime = t.hasTime || metric.Time != 0
		t.hasListedQuality = t.hasListedQuality || value != nil
	}
	t.flaw = t.finish()
	return t
}
