package reduce

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"sort"
	"time"

	"petiole/internal/base/decimal"
	"petiole/internal/fleet/rule"
	"petiole/internal/fleet/sources"
)

// held weights one field of a window by time. Its times are milliseconds since the window's start.
type held struct {
	covered  uint64
	integral decimal.Sum // value × milliseconds

	// The value holds for this time, which is not added yet, and may reach beyond the window.
	value       decimal.Number
	from, until int64
}

func millis(nanos int64) int64 { return time.Duration(nanos).Milliseconds() }

// advance adds the time up to now. If the clock has gone back, no time counts twice.
func (h *held) advance(now int64) {
	if span := min(now, h.until) - h.from; span > 0 {
		h.covered += uint64(span)
		h.integral = h.integral.PlusTimes(h.value, uint64(span))
	}
	h.from = max(h.from, now)
}

func (h *held) holds() bool { return h.until > h.from }

// hold ends the holds of a reading's present fields, and begins those of its numbers.
func (r *Reducer) hold(o *observation, w *window, start int64) {
	now := millis(o.time - start)
	for i, f := range o.fields {
		if !f.present {
			continue
		}
		h := &w.fields[i].held
		if h.from-now > TickLag.Milliseconds() {
			w.editFlaws().clockBack = true
		}
		since := now
		if o.delay > 0 { // it goes back as far as the time is not counted yet
			wanted := now - millis(o.delay)
			since = max(wanted, min(h.from, now))
			w.addDoubt(i, &doubt{unreported: r.doubtfulTime(f, (since-wanted)*millisecond)})
		}
		h.advance(since)
		h.value, h.until = decimal.Number{}, since
		if f.isNumber {
			h.value, h.until = f.number, since+r.rule.Hold.Milliseconds()
		}
	}
}

// EndHolds ends the held values of the selected sources at a time. If full reports true, EndHolds stops and returns
// false; call it again after the next batch.
func (r *Reducer) EndHolds(at int64, selects sources.Selector, full func() bool) (done bool) {
	for _, e := range r.windows.queue {
		g, _ := parseKey(e.key) // Load has checked it
		if !r.isOfSource(g, selects) {
			continue
		}
		if full() {
			return false
		}
		r.unpack(e)
		for i := range e.fields {
			h, end := &e.fields[i].held, millis(at-g.start)
			if !h.holds() || h.until <= end {
				continue
			}
			if at <= e.end { // an edit to a longer hold must not continue it
				h.advance(end)
			}
			h.until, r.dirty = end, true
			r.windows.touch(e)
		}
	}
	return true
}

// isOfSource reports whether a window belongs to a selected source. The name of a tag may begin with the value of
// the rule's "by" and a slash.
func (r *Reducer) isOfSource(g group, selects sources.Selector) bool {
	if !r.rule.Read.HasTags() {
		return selects(g.subject, g.by, "")
	}
	for i := 0; r.rule.By != nil && i < len(g.by); i++ {
		if g.by[i] == '/' && selects(g.subject, g.by[:i], g.by[i+1:]) {
			return true
		}
	}
	return selects(g.subject, "", g.by)
}

// HoldUntil counts the held values up to the time of a change to the rule next, if that ends any of them. The reducer
// must have all earlier readings. Call it before [Reducer.PrepareEdit], until it returns false.
func (r *Reducer) HoldUntil(edited int64, next *rule.Rule) bool {
	kept := r.rule.KeptHolds(next)
	if r.rule.Hold == 0 || kept != nil && !slices.Contains(kept, -1) || edited <= r.lastArrival {
		return false
	}
	if due, open := r.NextDue(); open && due <= edited {
		return r.CloseDue(edited)
	}
	r.lastArrival, r.dirty = edited, true
	return false
}

// PeriodEnd returns the end of the window that a rule of summaries has at a time.
func PeriodEnd(r *rule.Rule, at int64) int64 {
	c := calendar{every: r.Every, shifts: r.Shifts, zone: r.Zone}
	_, end := c.period(at)
	return end
}

// settleHolds adds the remaining time of a closing window. A partial one ends at the last arrival, or at
// the time of [Reducer.HoldUntil]. The clock would differ when a restored edge closes it again.
func (r *Reducer) settleHolds(e *entry, start int64, partial bool) {
	end := e.end
	if partial {
		end = min(end, r.lastArrival)
	}
	for i := range e.fields {
		e.fields[i].held.advance(millis(end - start))
	}
	if !partial && slices.ContainsFunc(e.fields, func(a aggregate) bool { return a.held.holds() }) {
		r.carryHolds(e)
	}
}

// carryHolds opens the window after a closed one, for the values that still hold.
func (r *Reducer) carryHolds(closed *entry) {
	start, end := r.calendar.period(closed.end)
	r.key = append(r.key[:0], closed.key...)
	binary.BigEndian.PutUint64(r.key, uint64(start))
	next := r.windows.byKey[string(r.key)] // it is open already only if the clock has gone back
	if next == nil {
		id := sha256.Sum256(closed.summary[:])
		next = r.openWindow(summaryID(id[:]), end, end)
	} else {
		closed.editFlaws().clockBack, next.editFlaws().clockBack = true, true
	}
	r.unpack(next)
	from := millis(closed.end - start) // not 0 only where a zone moves its clocks by half an hour
	for i := range closed.fields {
		if was, h := &closed.fields[i].held, &next.fields[i].held; was.holds() {
			h.advance(from)
			h.value, h.until = was.value, from+was.until-was.from
		}
	}
	r.windows.touch(next)
}

// emptyWindow sends the partial summary of one window, which keeps only its held values. It returns false if
// no window has more than those.
func (r *Reducer) emptyWindow() bool {
	if r.emptied == 0 {
		sort.Sort(r.windows.queue) // a heap's layout differs after each Load; a sorted queue is still a heap
	}
	for ; r.emptied < r.Windows(); r.emptied++ {
		e := r.windows.queue[r.emptied]
		r.unpack(e)
		if !r.sendSummary(e, r.lastArrival, true) {
			continue
		}
		for i, a := range e.fields {
			e.fields[i] = aggregate{held: held{value: a.held.value, from: a.held.from, until: a.held.until}}
		}
		id := sha256.Sum256(append(e.summary[:], "edit"...)) // carryHolds has the plain digest
		e.window = window{end: e.end, summary: summaryID(id[:]), fields: e.fields}
		r.windows.touch(e)
		return true
	}
	return false
}

// resumeHolds opens a window for the values in an emptied one of the former rule. They count from where
// its summary has ended, and for the present rule's time after their arrival.
func (r *Reducer) resumeHolds(was *entry, former *rule.Rule) {
	g, _ := parseKey(was.key) // Load has checked it
	var next *entry
	var start, end int64
	for i, j := range former.KeptHolds(r.rule) {
		h := was.fields[i].held
		if j < 0 || !h.holds() {
			continue
		}
		h.until += (r.rule.Hold - former.Hold).Milliseconds()
		if !h.holds() {
			continue
		}
		if next == nil {
			start, end = r.calendar.period(g.start + h.from*int64(time.Millisecond))
			r.key = append(r.key[:0], was.key...)
			binary.BigEndian.PutUint64(r.key, uint64(start))
			if r.windows.byKey[string(r.key)] != nil { // the clock has gone back, and that window has the later values
				return
			}
			next = r.openWindow(was.summary, end, end)
			r.windows.touch(next)
		}
		shift := millis(g.start - start)
		next.fields[j].held = held{value: h.value, from: max(h.from+shift, 0), until: h.until + shift}
	}
}

func (h *held) appendStats(b []byte) []byte {
	b = decimal.Whole(h.covered).Sum().FormatThousandth(append(b, `,"seconds":`...))
	return h.integral.FormatThousandth(append(b, `,"integral":`...))
}
