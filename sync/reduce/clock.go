package reduce

import (
	"cmp"
	"hash/crc32"
	"time"

	"petiole/internal/fleet/sparkplug"
)

// A tag's present value is the one that its node has sent last. A metric's time may come from a controller's clock,
// so it overrules that order only on evidence. The times in this file are milliseconds.

const (
	// queueSlack is how long a live value may have waited in its node.
	queueSlack = int64(5 * time.Second / time.Millisecond)
	// maxOffset is how far a clock can be off that someone has set, if only to another zone.
	maxOffset = int64(24 * time.Hour / time.Millisecond)
	// second is the step of the coarsest clocks.
	second = int64(time.Second / time.Millisecond)
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	nullDigest = shortDigest([]byte(null))
)

func shortDigest(value []byte) uint16 { return uint16(crc32.Checksum(value, castagnoli)) }

func abs(n int64) int64 { return max(n, -n) }

// clocks is what a source's messages have shown about the times of its metrics. Each field is 0 if unknown.
type clocks struct {
	born, told int64 // the payload's time in its latest birth, and in its last message
	offset     int64 // like [timeline.offset], for the last live value of any tag
	proven     int64 // the offset of the last value whose time has stepped back
	frozen     int64 // a time under which a value has changed, and which so dates nothing
	polled     int64 // the time of the last value that a sum has left out as a poll
}

// offsetOf returns how far the clock that dates a metric is expected to be behind the node's.
// What another tag has shown lately is believed if it fits.
func (c *clocks) offsetOf(l *timeline, metric *sparkplug.Tag) int64 {
	switch age := c.told - millis(metric.Time); {
	case !metric.OwnTime:
		return 0
	case c.offset > queueSlack && abs(age-c.offset) <= queueSlack:
		return c.offset
	}
	return cmp.Or(l.offset, c.offset)
}

// isCertain reports whether an offset is that of a clock which is off. Until a step back proves it, a slow clock
// looks like a node that delays its values.
func (c *clocks) isCertain(offset int64) bool {
	if abs(offset) <= queueSlack || abs(offset) >= maxOffset {
		return false
	}
	return offset < 0 || (c.proven > queueSlack && abs(offset-c.proven) <= queueSlack)
}

// redate replaces the times that would put a message's values out of order.
func (rep *report) redate(tags []tag, metrics []sparkplug.Tag, out *outcome) {
	if rep.entry == nil {
		return
	}
	b := rep.entry.birth
	for i := range tags {
		metric := &metrics[tags[i].metric]
		if !rep.showsFrozen(metric, tags[i].value) {
			continue
		}
		b.frozen = millis(metric.Time)
		if b.frozen == b.polled {
			out.unreadable = cmp.Or(out.unreadable, timeFrozen)
		}
	}
	for i := range tags {
		switch metric := &metrics[tags[i].metric]; {
		case metric.Time == 0, metric.Index < 0:
		case metric.Time == b.frozen*millisecond:
			metric.Time, metric.OwnTime = rep.now*millisecond, false
			tags[i].time = metric.Time
		default:
			metric.Time += rep.lead(&b.timelines[metric.Index], metric) * millisecond
			tags[i].time = metric.Time
		}
	}
}

// showsFrozen reports whether a later message has another value under the same time.
func (rep *report) showsFrozen(metric *sparkplug.Tag, value []byte) bool {
	if !metric.OwnTime || metric.Historical || metric.Index < 0 {
		return false
	}
	b := rep.entry.birth
	l, at := &b.timelines[metric.Index], millis(metric.Time)
	if at != l.latest || rep.birth || !rep.movesOn {
		return false
	}
	badQuality := metric.Value == nil || l.digest == nullDigest // it may keep the time of the last good value
	sameSecond := at%second == 0 && abs(rep.now-at-b.offsetOf(l, metric)) < 2*second
	return !badQuality && !sameSecond && l.digest != shortDigest(value)
}

// lead returns how far a controller's clock is ahead of a birth or a bad quality that the node has dated. A timeline
// can order history only by one clock.
func (rep *report) lead(l *timeline, metric *sparkplug.Tag) int64 {
	c := &rep.entry.birth.clocks
	offset := cmp.Or(l.offset, c.offset)
	if metric.Historical || !c.isCertain(offset) {
		return 0
	}
	at := millis(metric.Time)
	byNode := (rep.birth || metric.Value == nil) && abs(rep.now-at) < second
	if restates := !rep.birth && at-offset == l.latest; !byNode && !restates {
		return 0
	}
	l.offset = offset
	return -offset
}

// place enters a reading into its timeline.
func (rep *report) place(l *timeline, p dated, metric *sparkplug.Tag, out *outcome) standing {
	switch {
	case rep.birth:
		l.begin(p)
		return present
	case rep.entry == nil, p.at == 0, p.at == l.latest:
		return l.take(p)
	}
	c := &rep.entry.birth.clocks
	switch offset := c.offsetOf(l, metric); {
	case p.historical:
		byNode := p.at
		if c.isCertain(l.offset) {
			byNode += l.offset
		}
		if byNode > max(rep.now, c.born)+queueSlack {
			out.unreadable = cmp.Or(out.unreadable, timeContradicts)
		}
		return l.take(p)
	case p.at > l.latest:
		rep.noteOffset(l, metric)
	case l.hasHad(p):
		return l.take(p)
	case rep.wasBuffered(l, p.at, offset):
		s := l.take(p)
		if s != repeat && rep.now < l.latest+min(offset, 0)-millis(clockSlack) {
			out.unreadable = cmp.Or(out.unreadable, clockBack)
		}
		return s
	case p.digest == l.digest: // a poll may tell when the value of a birth has begun
		l.rewind(p.at)
	default:
		out.unreadable = cmp.Or(out.unreadable, rep.judgeStepBack(l, p.at, offset))
		rep.noteOffset(l, metric)
		c.proven = l.offset
		l.rewind(p.at)
	}
	l.advance(p)
	return present
}

// noteOffset learns from a live value. A bad quality is often dated by the node.
func (rep *report) noteOffset(l *timeline, metric *sparkplug.Tag) {
	if metric.Value == nil {
		return
	}
	l.offset = cmp.Or(rep.now-millis(metric.Time), -1)
	if metric.OwnTime {
		rep.entry.birth.offset = l.offset
	}
}

// wasBuffered reports whether an earlier value without is_historical is history. A node buffers only before a birth.
func (rep *report) wasBuffered(l *timeline, at, offset int64) bool {
	born := rep.entry.birth.born
	corrected := at >= born && abs(rep.now-at) <= queueSlack // its clock was fast
	unset := abs(offset) >= maxOffset                        // such a clock repeats its times after each power cut
	return l.first <= at && at+offset < born && !corrected && !unset
}

// judgeStepBack returns why a live value with an earlier time fails the check, or "". A known offset explains the
// step from a time by the node's clock. So a clock that is steadily off fails the check once.
func (rep *report) judgeStepBack(l *timeline, at, offset int64) (reason string) {
	age := rep.now - at
	switch {
	case l.latest-at <= queueSlack:
		return ""
	case abs(age-offset) > queueSlack:
		return timeContradicts
	case l.latest > rep.now+queueSlack:
		return clockBack
	}
	return ""
}
