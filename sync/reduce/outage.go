package reduce

import (
	"encoding/binary"
	"slices"

	"petiole/internal/base/decimal"
	"petiole/internal/base/varint"
	"petiole/internal/fleet/rule"
)

// After an outage, a Sparkplug node sends its present values first, and its history later. So a counter's whole rise
// counts in the window of the birth. Each old reading then divides that rise, and moves a part to its own window.
// The counter's total changes only if the history shows a reset or a wrap.

const (
	maxOutages       = 4 // of one counter
	maxEncodedOutage = 2*maxVarint + 3*decimal.MaxEncoded + 1
	historyWait      = int64(rule.Day) // how long after its end an outage is kept
)

// outage is the time between two readings of a counter, which history may divide. Its rise counts in the window of the second.
type outage struct {
	from, to point
	kind     doubtKind
	limit    decimal.Sum // a rise up to this is trusted, whatever the kind
	atBirth  bool        // it ends at a birth with a lower value, which may hide any rise
}

// point is a counter's reading.
type point struct {
	at    int64
	value decimal.Number
}

// growth returns what the counter has made of the outage, and the doubtful part of that.
func (g outage) growth(moduli []decimal.Number) (made growth, d doubt) {
	change, unexplained := difference(g.to.value, g.from.value), false
	if g.to.value.Compare(g.from.value) >= 0 {
		made.increase = change
	} else if by, wraps := wrapped(change, moduli, g.limit); wraps {
		return growth{increase: by}, d
	} else if isNoise(g.to.value, g.from.value) {
		unexplained = true
	} else {
		made, unexplained = growth{increase: g.to.value.Sum().Max(decimal.Sum{}), resets: 1}, g.atBirth
	}
	if g.kind != trusted && made.increase.Above(g.limit) {
		d[g.kind] = made.increase
	} else if unexplained {
		d[unreported] = made.increase.Max(one)
	}
	return made, d
}

// split divides the outage at a reading within it.
func (g outage) split(p point) (before, after outage) {
	if rises := g.from.value.Compare(p.value) <= 0 && p.value.Compare(g.to.value) <= 0; !rises && g.kind == trusted {
		g.kind = unreported // the counter has not judged the new steps
	}
	before, after = g, g
	before.to, before.atBirth, after.from = p, false, p
	return before, after
}

// takesHistory reports whether the rule's counters get old readings. Such a rule has only one field.
func (r *Reducer) takesHistory() bool { return r.rule.Read == rule.Sparkplug }

// takeNotingOutage is [step.take] for a counter that may get history. A birth or a doubtful rise ends an outage.
func (r *Reducer) takeNotingOutage(e *entry, s *step, p point, birth bool) {
	g := outage{from: point{s.at, s.value}, to: p, kind: trusted, limit: s.leapLimit()}
	g.atBirth = birth && p.value.Compare(s.value) < 0
	known, returns, before := s.known, s.returns(p.value), s.increase
	e.outages = slices.DeleteFunc(e.outages, func(old outage) bool { return returns || p.at-old.to.at > historyWait })
	s.take(p.value, p.at, r.rule.Wrap)
	if kind := slices.IndexFunc(s.doubt[:], decimal.Sum.Positive); kind >= 0 {
		g.kind = doubtKind(kind)
	}
	if !known || returns || !birth && g.kind == trusted {
		return
	}
	made, d := g.growth(r.rule.Wrap)
	if made.increase != s.increase.Sub(before) { // it was set back
		return
	}
	s.value, s.dip = p.value, nil
	if s.doubt == (doubt{}) { // after an outage, a slight fall is no noise
		s.doubt = d
		if s.mark != nil {
			s.mark.doubt.add(&d)
		}
	}
	if len(e.outages) == maxOutages {
		e.outages = slices.Delete(e.outages, 0, 1)
	}
	e.outages = append(e.outages, g)
}

// placeHistory moves the rise up to an old reading into that reading's window. It reports false if the counter has
// no outage for it, and returns the counter's usual rise.
func (r *Reducer) placeHistory(m *Reading, o *observation) (usual decimal.Sum, placed bool) {
	r.key = sourceKey(r.key, m.Subject, o.key)
	e, p := r.counters.byKey[string(r.key)], point{o.measured, o.fields[0].number}
	if e == nil {
		return usual, false
	}
	i := slices.IndexFunc(e.outages, func(g outage) bool { return g.from.at <= p.at && p.at < g.to.at })
	if i < 0 {
		return e.bases[0].usual, false
	}
	whole := e.outages[i]
	before, after := whole.split(p)
	if len(e.outages) == maxOutages {
		e.outages, i = dropShortest(e.outages, i)
	}
	e.outages = slices.Replace(e.outages, i, i+1, before, after)
	r.counters.touch(e)

	moved, movedDoubt := before.growth(r.rule.Wrap)
	change, changeOfDoubt := after.growth(r.rule.Wrap)
	was, wasDoubt := whole.growth(r.rule.Wrap)
	change.increase = change.increase.Sub(was.increase)
	changeOfDoubt.sub(&wasDoubt)
	change.resets -= min(change.resets, was.resets) // a window cannot give a reset back
	moved.resets -= min(moved.resets, was.resets)
	if leap := e.bases[0].mark; leap != nil && leap.value.Compare(whole.from.value) <= 0 { // a return takes back what is left
		leap.added = leap.added.Add(change.increase).Add(moved.increase)
		leap.doubt.add(&changeOfDoubt)
		leap.doubt.add(&movedDoubt)
	}
	end := whole.to.at
	if r.rule.Time == nil {
		end = o.time
	}
	r.correct(m, o.key, end, change, &changeOfDoubt)
	r.correct(m, o.key, o.time, moved, &movedDoubt)
	return e.bases[0].usual, true
}

// dropShortest drops the shortest outage but the one at i, and returns the new index of that one.
func dropShortest(outages []outage, i int) ([]outage, int) {
	shortest := -1
	for j, g := range outages {
		if j != i && (shortest < 0 || g.length() < outages[shortest].length()) {
			shortest = j
		}
	}
	if shortest < i {
		i--
	}
	return slices.Delete(outages, shortest, shortest+1), i
}

func (g outage) length() int64 { return g.to.at - g.from.at }

// correct adds to a tag's window for a time. If that has closed, a new one takes the correction.
func (r *Reducer) correct(m *Reading, key groupKey, at int64, by growth, d *doubt) {
	start, end := r.calendar.period(at)
	var reason string
	r.key, reason = r.windowKey(r.key, start, m.Subject, key)
	if reason != "" || by == (growth{}) && *d == (doubt{}) {
		return
	}
	e := r.windows.byKey[string(r.key)]
	if e == nil {
		e = r.openWindow(r.identify(m), end, r.closingTime(m.Arrival, at, end, r.isLate(m, start, end)))
		e.opened = m.Arrival
	}
	r.unpack(e)
	g := &e.fields[0].growth
	g.increase, g.resets = g.increase.Add(by.increase), g.resets+by.resets
	e.addDoubt(0, d)
	r.windows.touch(e)
}

// storedAtBirth shares a byte with the kind.
const storedAtBirth = 1 << 7

func encodeOutages(b []byte, outages []outage) []byte {
	if len(outages) > 0 {
		b = append(b, byte(len(outages)))
	}
	for _, g := range outages {
		for _, p := range [...]point{g.from, g.to} {
			b = p.value.Sum().Encode(binary.AppendVarint(b, p.at))
		}
		kind := byte(g.kind)
		if g.atBirth {
			kind |= storedAtBirth
		}
		b = g.limit.Encode(append(b, kind))
	}
	return b
}

func decodeOutages(in *varint.Reader) (outages []outage) {
	if in.Len() == 0 {
		return nil
	}
	for range min(in.Byte(), maxOutages) {
		from, to := point{in.Int(), decodeNumber(in)}, point{in.Int(), decodeNumber(in)}
		kind := in.Byte()
		outages = append(outages, outage{from, to, min(doubtKind(kind&^storedAtBirth), trusted), decimal.Decode(in), kind&storedAtBirth != 0})
	}
	return outages
}
