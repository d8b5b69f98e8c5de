package reduce

import (
	"slices"
	"strconv"
	"time"

	"petiole/internal/base/decimal"
	"petiole/internal/fleet/rule"
)

// A counter corrects what its readings disprove, and marks other odd steps as doubtful. The README has the table.
const (
	noisePercent = 10   // how far a counter may fall below its base without being reset
	leapFactor   = 10   // a rise above so many usual ones is a leap
	absurdFactor = 1000 // a rise above so many usual ones is always doubtful
	wrapShare    = 100  // a step of up to this fraction of a modulus is always a wrap
	setBackRises = 3    // so many rises in a row below the base show that the counter was set back
	fallCost     = 20   // the rises that make up for one fall; see history.credit
	minPause     = time.Second
)

var (
	one       = decimal.Whole(1).Sum()
	firstLeap = decimal.Whole(1000).Sum() // the limit of a counter that has never risen
)

// counter is what a rule with stats=increase remembers of a subject and key.
type counter struct {
	bases   []base   // one for each field
	outages []outage // if it may get history; the oldest first
}

// base is what a counter's next reading is measured from. It outlasts windows.
type base struct {
	known bool
	value decimal.Number
	// With "time", readings from before this are ignored. It is no later than an arrival, so one
	// reading from 2099 cannot stop the counter.
	since int64
	history
}

// history is what a counter has learnt. Its zero value is valid, because version 0.5 stores none.
type history struct {
	usual     decimal.Sum // the largest rise so far
	at, pause int64       // the time of the last reading, and the time before that; 0 if unknown
	// credit is negative while the value looks like a gauge. Its doubts then raise no event.
	credit int64
	mark   *beforeLeap // nil unless a leap may still prove false
	dip    *dip        // nil unless the readings are a little below the base
}

// beforeLeap is the state before a leap, and what the counter has added since.
type beforeLeap struct {
	value        decimal.Number
	usual, added decimal.Sum
	doubt        doubt
}

// dip is a run of readings below the base that do not fall.
type dip struct {
	first, last decimal.Number
	rises       uint8
}

// growth adds up the steps of counters within a window.
type growth struct {
	increase decimal.Sum
	resets   uint64
	starts   uint64 // readings without a base, whose steps are unknown
}

// countSteps adds the steps of a reading's counters to its window.
func (r *Reducer) countSteps(m *Reading, o *observation, w *window) {
	r.key = sourceKey(r.key, m.Subject, o.key)
	e := r.counters.byKey[string(r.key)]
	if e == nil {
		if r.isFull(&r.counters) { // to evict a base would lose steps unnoticed
			r.noteSpoilt(1 << counterSlot)
			return
		}
		e = &entry{counter: &counter{bases: make([]base, len(o.fields))}}
		r.insert(&r.counters, e)
	}
	for i, f := range o.fields {
		b := &e.bases[i]
		isEarlier := b.known && o.time < b.since && !r.takesHistory() // a timeline has judged Sparkplug's order
		if !f.isNumber || isEarlier {
			continue
		}
		s := step{base: b, growth: &w.fields[i].growth}
		if r.takesHistory() {
			r.takeNotingOutage(e, &s, point{o.measured, f.number}, m.birth)
		} else {
			s.take(f.number, o.time, r.rule.Wrap)
		}
		w.addDoubt(i, &s.doubt)
		if r.rule.Time != nil {
			b.since = min(o.time, m.Arrival)
		}
		r.counters.touch(e)
	}
}

// moveBases gives the bases of the former rule's fields their places under the present rule.
func (r *Reducer) moveBases(former *rule.Rule) {
	t := &r.counters
	if len(t.queue) == 0 || slices.EqualFunc(former.Fields, r.rule.Fields, slices.Equal) {
		return
	}
	kept := former.KeptCounters(r.rule)
	t.changedBytes += len(t.changed) * (t.maxValue + t.maxLeaps) // these were counted with the former width
	for _, e := range t.queue {
		bases := make([]base, r.width())
		for i, j := range kept {
			if j >= 0 {
				bases[j] = e.bases[i]
			}
		}
		e.bases = bases
		t.touch(e)
	}
}

// step applies one reading to a counter and its window.
type step struct {
	*base
	*growth
	doubt doubt
}

func (s *step) take(n decimal.Number, at int64, moduli []decimal.Number) {
	paused, change := s.notePause(at), difference(n, s.value)
	falls := s.known && n.Compare(s.value) < 0
	switch {
	case !s.known:
		s.starts++
	case s.returns(n):
		s.takeBack(n)
	case !falls:
		s.rise(change, paused)
	case s.wrap(change, moduli):
		falls = false
	case !isNoise(n, s.value):
		s.reset(n)
	case s.dip != nil && n == s.dip.last:
		return
	case !s.setBack(n):
		s.credit -= fallCost
		return
	}
	if falls {
		s.credit -= fallCost
	}
	s.known, s.value, s.dip = true, n, nil
}

func difference(a, b decimal.Number) decimal.Sum { return a.Sum().Plus(b.Negated()) }

// notePause reports whether a reading ends a pause that is far longer than the one before.
func (h *history) notePause(at int64) (long bool) {
	if h.at != 0 {
		pause := max(at-h.at, 1)
		long = h.pause > 0 && pause/leapFactor > h.pause && pause >= int64(minPause)
		h.pause = pause
	}
	h.at = at
	return long
}

// returns reports whether n continues from the mark, and lies far from the readings since.
func (s *step) returns(n decimal.Number) bool {
	if s.mark == nil || n.Compare(s.mark.value) < 0 {
		return false
	}
	distance := difference(n, s.value).Max(difference(s.value, n))
	return distance.Above(difference(n, s.mark.value).Max(s.mark.usual).Max(one).Times(leapFactor))
}

// takeBack replaces all steps since the mark by the rise from there to n.
func (s *step) takeBack(n decimal.Number) {
	rise := difference(n, s.mark.value)
	s.increase = s.increase.Add(rise).Sub(s.mark.added)
	s.doubt.sub(&s.mark.doubt)
	s.usual, s.mark = s.mark.usual.Max(rise), nil
}

// leapLimit returns the largest rise that is no leap.
func (h *history) leapLimit() decimal.Sum {
	if h.usual.Positive() {
		return h.usual.Times(leapFactor)
	}
	return firstLeap
}

func (s *step) rise(by decimal.Sum, paused bool) {
	if !by.Positive() {
		return
	}
	learnt, kind := s.usual.Positive(), trusted
	if by.Above(s.leapLimit()) {
		switch dropped := s.mark != nil && s.value.Compare(s.mark.value) < 0; {
		case !learnt && s.value == decimal.Number{}, learnt && (dropped || by.Above(s.usual.Times(absurdFactor))):
			kind = odd
		case learnt && paused:
			kind = afterPause
		}
		s.leap(by, kind)
	} else {
		s.increase, s.mark = s.increase.Add(by), nil
	}
	s.credit++
	if kind == trusted {
		s.usual = s.usual.Max(by)
	} else {
		s.usual = s.usual.Times(leapFactor) // so a new rhythm is soon learnt
	}
}

// wrap counts a fall that one of the moduli turns into a plausible rise, and reports whether one does.
func (s *step) wrap(change decimal.Sum, moduli []decimal.Number) bool {
	by, wraps := wrapped(change, moduli, s.usual.Times(leapFactor))
	if wraps {
		s.leap(by, trusted)
	}
	return wraps
}

// wrapped returns the rise that a fall is if the counter has wrapped. A rise up to limit is plausible for any modulus.
func wrapped(change decimal.Sum, moduli []decimal.Number, limit decimal.Sum) (by decimal.Sum, ok bool) {
	for _, modulus := range moduli {
		by = change.Plus(modulus)
		if by.Positive() && (!by.Times(wrapShare).Above(modulus.Sum()) || !by.Above(limit)) {
			return by, true
		}
	}
	return decimal.Sum{}, false
}

func isNoise(n, base decimal.Number) bool { return n.WithinPercent(decimal.Whole(noisePercent), base) }

// setBack follows the readings a little below the base. It reports whether the counter goes on from n.
func (s *step) setBack(n decimal.Number) bool {
	if s.dip == nil || n.Compare(s.dip.last) < 0 {
		s.dip = &dip{first: n, last: n}
		return false
	}
	s.dip.last = n
	s.dip.rises++
	if s.dip.rises < setBackRises {
		return false
	}
	s.leap(difference(n, s.dip.first), unreported)
	return true
}

func (s *step) reset(n decimal.Number) {
	s.resets++
	by, kind := n.Sum().Max(decimal.Sum{}), trusted
	if by.Above(s.leapLimit()) {
		kind = odd
	}
	s.leap(by, kind)
}

// leap adds a step that a later reading may take back.
func (s *step) leap(by decimal.Sum, kind doubtKind) {
	s.increase = s.increase.Add(by)
	switch {
	case kind == trusted:
	case s.credit < 0:
		s.doubt[unreported] = by
	default:
		s.doubt[kind] = by
	}
	if s.mark == nil && s.value.Sum().Positive() {
		s.mark = &beforeLeap{value: s.value, usual: s.usual}
	}
	if s.mark != nil {
		s.mark.added = s.mark.added.Add(by)
		s.mark.doubt.add(&s.doubt)
	}
}

func (g *growth) appendStats(b []byte, doubtful decimal.Sum) []byte {
	b = g.increase.Format(append(b, `,"increase":`...))
	b = appendDoubtful(b, doubtful)
	if g.resets > 0 {
		b = strconv.AppendUint(append(b, `,"resets":`...), g.resets, 10)
	}
	if g.starts > 0 {
		b = strconv.AppendUint(append(b, `,"starts":`...), g.starts, 10)
	}
	return b
}
