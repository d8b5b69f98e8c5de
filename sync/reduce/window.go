package reduce

import (
	"time"

	"petiole/internal/base/decimal"
	"petiole/internal/fleet/rule"
)

// minLateWait lets a device's backlog share its windows, however short the rule's wait is.
const minLateWait = time.Minute

// window adds up the readings of one group and period. The entry's key names both.
type window struct {
	end          int64
	summary      summaryID
	seq, lastSeq uint64
	count, late  uint64 // readings
	msgs         uint64 // the messages that count as open until it closes
	opened       int64  // the arrival of its first reading; not stored, so 0 after Load

	flaws *flaws // mostly nil

	// A window has its statistics in one of two forms; see [Reducer.Share].
	fields []aggregate
	packed []byte // the end of its stored value
}

// flaws says why a window's summary may be wrong.
type flaws struct {
	doubts    []doubt // one for each field, or nil
	clockBack bool    // the clock has gone back, so that held time is missing or repeated
}

func (w *window) knownFlaws() flaws {
	if w.flaws == nil {
		return flaws{}
	}
	return *w.flaws
}

func (w *window) editFlaws() *flaws {
	if w.flaws == nil {
		w.flaws = &flaws{}
	}
	return w.flaws
}

// aggregate has the statistics of one field.
type aggregate struct {
	count                 uint64
	sum                   decimal.Sum
	min, max, first, last decimal.Number
	firstAt, lastAt       int64 // since the window's start

	growth growth // with stats=increase
	held   held   // with "hold"
}

func (a *aggregate) add(n decimal.Number, at int64) {
	if a.count == 0 {
		a.min, a.max, a.first, a.firstAt, a.lastAt = n, n, n, at, at
	}
	a.include(n)
	if at < a.firstAt {
		a.first, a.firstAt = n, at
	}
	if at >= a.lastAt {
		a.last, a.lastAt = n, at
	}
}

// include counts a further number that is neither the first nor the last.
func (a *aggregate) include(n decimal.Number) {
	a.count++
	a.sum = a.sum.Plus(n)
	if n.Compare(a.min) < 0 {
		a.min = n
	}
	if n.Compare(a.max) > 0 {
		a.max = n
	}
}

// width returns the number of values that the rule takes from a reading.
func (r *Reducer) width() int { return max(1, len(r.rule.Fields)) }

// summarise gives a reading to its window. Without a number it can only end holds.
func (r *Reducer) summarise(m *Reading, o *observation, out *outcome) {
	start, end := r.calendar.period(o.time)
	var reason string
	r.key, reason = r.windowKey(r.key, start, m.Subject, o.key)
	if reason != "" {
		if o.hasNumber() {
			out.unreadable = reason
		}
		return
	}
	wait, late := int64(r.rule.Wait), r.isLate(m, start, end)
	e := r.windows.byKey[string(r.key)]
	if !o.hasNumber() && (e == nil || r.rule.Hold == 0) {
		return
	}
	if e == nil {
		e = r.openWindow(r.identify(m), end, r.closingTime(m.Arrival, o.time, end, late))
		e.opened = m.Arrival
	} else if r.rule.Read == rule.Strict && e.due > end+wait {
		r.hasten(e, m.Arrival, r.closingTime(m.Arrival, o.time, end, late))
	}
	r.unpack(e)
	r.windows.touch(e)
	if r.rule.Hold > 0 && !o.old {
		r.hold(o, &e.window, start)
		r.windows.touch(e) // its extra may have grown
	}
	if !o.hasNumber() || o.repeated {
		return
	}
	e.add(m.Seq, o, start, late, o.old && r.rule.Time == nil)
	if r.rule.Stats&rule.Increase != 0 && !o.old {
		r.countSteps(m, o, &e.window)
		r.windows.touch(e) // its extra may have grown
	}
	out.late = out.late || late
	if out.window == nil || out.window.removed || out.window.leavesBefore(e) {
		out.window = e
	}
}

func (r *Reducer) isLate(m *Reading, start, end int64) bool {
	return m.Arrival < start-int64(r.rule.Wait) || m.Arrival >= end+int64(r.rule.Wait)
}

// add counts a reading. One that is misplaced is older than the others, although o.time is not.
func (w *window) add(seq uint64, o *observation, start int64, late, misplaced bool) {
	if w.count == 0 {
		w.seq = seq
	}
	w.lastSeq = seq
	w.count++
	if late {
		w.late++
	}
	for i, f := range o.fields {
		switch a := &w.fields[i]; {
		case !f.isNumber:
		case misplaced && a.count > 0:
			a.include(f.number)
		default:
			a.add(f.number, o.time-start)
		}
	}
}

// closingTime returns when a window closes, given its first reading. The time is never put off, so a device's
// stopped clock cannot keep the window open.
func (r *Reducer) closingTime(arrival, dated, end int64, late bool) int64 {
	switch wait := int64(r.rule.Wait); {
	case r.rule.Read == rule.Strict && (late || arrival-dated > wait):
		return arrival + end - dated + wait // its remaining length, so a wrong clock gives whole windows
	case late:
		return arrival + max(wait, int64(minLateWait))
	default:
		return end + wait
	}
}

// hasten ends a window's long wait for a wrong clock, if a further reading has a much earlier closing time.
// A backlog catches up in this way, and a wrong clock does not.
func (r *Reducer) hasten(e *entry, arrival, closing int64) {
	due := max(arrival+int64(max(r.rule.Wait, minLateWait)), e.end+int64(r.rule.Wait))
	if closing < e.due-int64(time.Minute) && due < e.due {
		r.windows.reschedule(e, due)
	}
}

// longestOpen returns an upper bound of the time from a window's first reading to its close.
func (r *Reducer) longestOpen() time.Duration {
	longest := r.calendar.longest() + 2*r.rule.Wait
	if r.rule.Read != rule.Strict && r.rule.Time != nil {
		return max(longest, minLateWait)
	}
	return longest
}

// openWindow adds a window under r.key. If the table is full, another one gives way. Among windows of
// one period that is mostly the newest, for the reason of admitEvery.
func (r *Reducer) openWindow(id summaryID, end, due int64) *entry {
	switch t := &r.windows; {
	case !r.isFull(t):
	case t.first().end < end || r.counts.Partial%admitEvery == 0:
		r.closeWindow(t.first(), r.lastArrival, true)
	default:
		r.closeWindow(t.newest, r.lastArrival, true)
	}
	e := &entry{due: due, end: end, summary: id, fields: make([]aggregate, r.width())}
	r.insert(&r.windows, e)
	return e
}
