package reduce

import (
	"cmp"
	"time"

	"petiole/internal/base/decimal"
	"petiole/internal/fleet/rule"
	"petiole/internal/fleet/sparkplug"
)

const (
	millisecond = int64(time.Millisecond)
	// tick is the least step between the times of a tag's changes. PostgreSQL keeps nothing finer.
	tick = int64(time.Microsecond)
	// clockSlack is how far a node's times may go back before its clock counts as set.
	clockSlack = int64(time.Minute)
)

// report is a birth or a data message of Sparkplug, while the rule takes its values.
type report struct {
	Reading
	entry   *entry // of its source; may be nil
	sent    int64  // by the node's clock
	lag     int64  // see [presence]
	isNewer bool   // than the source's previous message
	now     int64  // the payload's time or else the arrival, in milliseconds
	movesOn bool   // now is later than in the previous message
	changed []byte
}

// newReport notes what a message says about its node's clock.
func (r *Reducer) newReport(m *Reading, e *entry, metrics []sparkplug.Tag) report {
	sent, live := r.decoder.Time(), true
	for i := range metrics {
		sent, live = max(sent, metrics[i].Time), live && !metrics[i].Historical
	}
	rep := report{Reading: *m, entry: e, sent: cmp.Or(sent, m.Arrival), changed: r.changes[:0]}
	rep.now = millis(cmp.Or(r.decoder.Time(), m.Arrival))
	if e == nil {
		return rep
	}
	c := &e.birth.clocks
	rep.movesOn, c.told = rep.now > c.told, rep.now
	if m.birth {
		c.born = rep.now
	}
	p := &e.birth.presence
	rep.isNewer, p.heard = rep.sent > p.sent, m.Arrival
	if m.birth || rep.isNewer || p.sent > m.Arrival+clockSlack {
		p.sent = rep.sent
		if live && r.decoder.Time() != 0 { // history may have the time of its first attempt
			p.lag = m.Arrival - rep.sent
		}
	}
	rep.lag = p.lag
	r.births.touchPresence(e)
	return rep
}

// reduceMetric gives one value to both halves of the rule.
func (r *Reducer) reduceMetric(rep *report, t *tag, metric *sparkplug.Tag, out *outcome) {
	l := &timeline{} // a metric without a birth has no past
	if rep.entry != nil && metric.Index >= 0 {
		l = &rep.entry.birth.timelines[metric.Index]
		r.births.touchTimeline(rep.entry, metric.Index)
	}
	p := dated{millis(metric.Time), shortDigest(t.value), metric.Historical, metric.Historical && !metric.OwnTime}
	changedUnseen := rep.birth && l.first != 0 && p.digest != l.digest
	s := rep.place(l, p, metric, out)

	o := observation{key: groupKey{byText, t.name}, time: rep.Arrival, fields: []field{r.fieldOf(0, t.value)}}
	o.old, o.measured = s.isOld(), cmp.Or(metric.Time, rep.sent)
	if r.rule.Time != nil {
		o.time = t.time
	}
	r.seeTag(t, o.fields)
	if s == repeat {
		out.unchanged = true
		return
	}
	if r.rule.Changes {
		r.sendMetric(rep, l, *t, &o, out)
	}
	switch {
	case r.rule.Every == 0:
	case o.old:
		r.summariseOld(&rep.Reading, l, &o, s, metric.Historical, out)
	case s == restated && !r.countsPolls(rep):
		out.unchanged, o.repeated = true, true
		missesSum := r.rule.Stats&rule.Sum != 0 && o.fields[0].number != decimal.Number{}
		if missesSum && rep.movesOn {
			rep.entry.birth.polled = p.at
		}
		if r.rule.Hold > 0 {
			r.summarise(&rep.Reading, &o, out)
		}
	default:
		if metric.Historical && metric.Time != 0 {
			o.delay = max(0, rep.Arrival-rep.lag-metric.Time)
		}
		r.summarise(&rep.Reading, &o, out)
		if changedUnseen && r.rule.Hold > 0 && o.hasNumber() { // a wrong value, or none, has held meanwhile
			r.doubtTag(&rep.Reading, &o, r.doubtfulTime(o.fields[0], max(rep.entry.birth.silence, rep.sent-o.measured)))
		}
	}
}

// countsPolls reports whether a message that restates a value with its old time gives a further reading. A steady value
// would otherwise have no summaries by arrival. A sum must have each reading once.
func (r *Reducer) countsPolls(rep *report) bool {
	return rep.isNewer && r.rule.Time == nil && r.rule.Stats&rule.Sum == 0
}

// sendMetric adds a value to the message's changes, unless it is unchanged. The hub orders a tag's values by their
// times, so the present value must have the latest one.
func (r *Reducer) sendMetric(rep *report, l *timeline, t tag, o *observation, out *outcome) {
	if o.old {
		r.sendOld(rep, l, t, out)
		return
	}
	if !r.isNewsOf(l, &rep.Reading, o, rep.birth || l.outdated) {
		out.unchanged, l.unsent, l.withheld = true, true, l.withheld[:0]
		if len(t.value) <= maxWithheld {
			l.withheld = append(l.withheld, t.value...)
		}
		return
	}
	mayFollowDeath := l.shown == 0 && r.hasPredecessor()
	mayBeStale := rep.birth && (t.time <= l.shown || mayFollowDeath) // it may have the time of the value's last change
	if isSlow := millis(t.time) < millis(l.shown); mayBeStale || isSlow {
		t.time = rep.sent
	}
	switch farBehind := l.shown - clockSlack; {
	case t.time >= farBehind:
		t.time = max(t.time, l.shown+tick)
	case rep.Arrival >= farBehind:
		t.time = max(rep.Arrival, l.shown+tick)
	default: // to follow a time in the future would spoil all further ones
		out.unreadable = cmp.Or(out.unreadable, clockBack)
	}
	rep.changed = l.show(rep.changed, &t)
}

// isNewsOf is [Reducer.isNews] for a metric. With always, even an unchanged value is news.
func (r *Reducer) isNewsOf(l *timeline, m *Reading, o *observation, always bool) bool {
	var isNew bool
	if l.last == nil || l.last.removed {
		r.key = sourceKey(r.key, m.Subject, o.key)
		l.last, isNew = r.findLast()
	}
	return l.last == nil || r.compare(l.last, isNew, m, o, []rule.Band{r.rule.Deadband.For(o.key.text)}, always)
}

// sendOld sends an old value. If that becomes the hub's last one, the present value follows.
func (r *Reducer) sendOld(rep *report, l *timeline, t tag, out *outcome) {
	if t.time == l.shown {
		t.time -= tick
	}
	rep.changed = t.appendTo(rep.changed)
	switch {
	case t.time < l.shown:
		return
	case l.unsent && len(l.withheld) > 0:
		t.value, t.time = l.withheld, max(l.latest*millisecond, t.time+tick)
		o := observation{key: groupKey{byText, t.name}, fields: []field{{present: true, text: t.value}}}
		r.isNewsOf(l, &rep.Reading, &o, true)
		rep.changed = l.show(rep.changed, &t)
		return
	case l.unsent:
		out.unreadable = cmp.Or(out.unreadable, outOfOrder)
	}
	l.shown, l.outdated = t.time, true
}

// show adds the tag's present value to the payload of a change.
func (l *timeline) show(changed []byte, t *tag) []byte {
	changed = t.appendTo(changed)
	l.shown, l.withheld, l.unsent, l.outdated = t.time, l.withheld[:0], false, false
	return changed
}

// summariseOld gives an old reading to the summaries, and marks the totals that it leaves in doubt.
func (r *Reducer) summariseOld(m *Reading, l *timeline, o *observation, s standing, historical bool, out *outcome) {
	sums, value := r.rule.Stats&rule.Sum != 0, o.fields[0].number
	if s != likelyRepeat && (r.rule.Time != nil || sums || !historical) {
		r.summarise(m, o, out)
	}
	at := millis(o.measured)
	covered := l.first != 0 && at > l.first // the rule's totals include its time
	var amount decimal.Sum
	if sums && (s.isUnsure() || l.first != 0 && !covered && r.hasPredecessor()) {
		amount = value.Abs().Sum()
	}
	if r.rule.Stats&rule.Increase != 0 && o.hasNumber() {
		if usual, placed := r.placeHistory(m, o); !placed && covered {
			amount = amount.Max(usual.Max(one))
		}
	}
	if r.rule.Hold > 0 && covered { // run time counts by arrival, and cannot go back
		amount = amount.Max(r.doubtfulTime(o.fields[0], l.distance(at)*millisecond))
	}
	r.doubtTag(m, o, amount)
}

// doubtTag marks the summary of a reading's window as doubtful, if the amount is positive.
func (r *Reducer) doubtTag(m *Reading, o *observation, amount decimal.Sum) {
	if amount.Positive() {
		r.correct(m, o.key, o.time, growth{}, &doubt{unreported: amount})
	}
}

// doubtfulTime returns what a time with an unsure value adds to a tag's doubt: its whole seconds. Beside a sum or an
// increase the doubt has the tag's own unit, so the time counts only for a state of 0 or 1, whose total is run time.
func (r *Reducer) doubtfulTime(f field, nanos int64) decimal.Sum {
	isState := f.number == decimal.Number{} || f.number == decimal.Whole(1)
	if r.rule.Stats&(rule.Sum|rule.Increase) != 0 && !isState {
		return decimal.Sum{}
	}
	return decimal.Whole(uint64(max(nanos, 0) / int64(time.Second))).Sum()
}
