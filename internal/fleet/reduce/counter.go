package reduce

import (
	"strconv"

	"petiole/internal/fleet/reduce/decimal"
)

// noisePercent is how far a counter may fall below its base without being reset.
const noisePercent = 10

// base is what a counter's next reading is measured from. It outlasts windows.
type base struct {
	known bool
	value decimal.Number
	// With "time", readings from before this are ignored. It is no later than an arrival, so one
	// reading from 2099 cannot stop the counter.
	since int64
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
		e = &entry{bases: make([]base, len(o.fields))}
		r.insert(&r.counters, e)
	}
	for i, f := range o.fields {
		b := &e.bases[i]
		if !f.isNumber || b.known && o.time < b.since {
			continue
		}
		before := *b
		b.step(f.number, &w.fields[i].growth)
		if r.rule.Time != nil {
			b.since = min(o.time, m.Arrival)
		}
		if *b != before {
			r.counters.touch(e)
		}
	}
}

// step takes the counter's next reading.
func (b *base) step(n decimal.Number, g *growth) {
	switch {
	case !b.known:
		g.starts++
	case n.Compare(b.value) >= 0:
		g.increase = g.increase.Plus(n).Plus(b.value.Negated())
	case n.WithinPercent(decimal.Whole(noisePercent), b.value):
		return
	default:
		g.resets++
		if !n.Negative() {
			g.increase = g.increase.Plus(n)
		}
	}
	b.known, b.value = true, n
}

func (g *growth) appendStats(b []byte) []byte {
	b = g.increase.Format(append(b, `,"increase":`...))
	if g.resets > 0 {
		b = strconv.AppendUint(append(b, `,"resets":`...), g.resets, 10)
	}
	if g.starts > 0 {
		b = strconv.AppendUint(append(b, `,"starts":`...), g.starts, 10)
	}
	return b
}
