package reduce

import (
	"encoding/binary"
	"slices"

	"petiole/internal/fleet/reduce/decimal"
	"petiole/internal/fleet/reduce/rule"
	"petiole/internal/varint"
)

// After an outage, a Sparkplug node sends its present values first, and its history later. So a counter's whole rise
// counts in the window of the birth. Each historical reading then moves its part to its own window.
// That never changes the counter's total.

const (
	maxOutages       = 4 // of one counter
	maxEncodedOutage = 2*maxVarint + 3*decimal.MaxEncoded + 1
	historyWait      = int64(rule.Day) // how long after its end an outage is kept
)

// outage is a counter's rise between two readings, which history may divide. It counts in the window of the second.
type outage struct {
	from, to point
	kind     doubtKind
	limit    decimal.Sum // a rise up to this is trusted, whatever the kind
}

// point is a counter's reading.
type point struct {
	at    int64
	value decimal.Number
}

func (g outage) rise() decimal.Sum { return difference(g.to.value, g.from.value) }

func (g outage) doubt() (d doubt) {
	if g.kind != trusted && g.rise().Above(g.limit) {
		d[g.kind] = g.rise()
	}
	return d
}

func (g outage) contains(p point) bool {
	return g.from.at <= p.at && p.at < g.to.at && g.from.value.Compare(p.value) <= 0 && p.value.Compare(g.to.value) <= 0
}

// takesHistory reports whether the rule's windows get historical readings. Such a rule has only one field.
func (r *Reducer) takesHistory() bool { return r.rule.Read == rule.Sparkplug && r.rule.Time != nil }

// takeNotingOutage is [step.take] for a counter that may get history. A birth or a doubtful rise ends an outage.
func (r *Reducer) takeNotingOutage(e *entry, s *step, p point, birth bool) {
	g := outage{from: point{s.at, s.value}, to: p, kind: trusted, limit: s.leapLimit()}
	known, returns := s.known, s.returns(p.value)
	e.outages = slices.DeleteFunc(e.outages, func(old outage) bool { return returns || p.at-old.to.at > historyWait })
	s.take(p.value, p.at, r.rule.Wrap)
	if kind := slices.IndexFunc(s.doubt[:], decimal.Sum.Positive); kind >= 0 {
		g.kind = doubtKind(kind)
	}
	if known && !returns && (birth || g.kind != trusted) {
		r.keepOutage(e, len(e.outages), g)
	}
}

// keepOutage inserts g at index i, if history within it can change a summary. The oldest other outage gives way.
func (r *Reducer) keepOutage(e *entry, i int, g outage) {
	if start, _ := r.calendar.period(g.to.at); !g.rise().Positive() || g.from.at >= start && g.doubt() == (doubt{}) {
		return
	}
	if len(e.outages) == maxOutages {
		e.outages, i = slices.Delete(e.outages, 0, 1), max(i-1, 0)
	}
	e.outages = slices.Insert(e.outages, i, g)
}

// placeHistory moves the rise up to a historical reading into that reading's window. It overwrites r.key.
func (r *Reducer) placeHistory(m *Reading, o *observation) {
	r.key = sourceKey(r.key, m.Subject, o.key)
	e, p := r.counters.byKey[string(r.key)], point{o.time, o.fields[0].number}
	if e == nil {
		return
	}
	i := slices.IndexFunc(e.outages, func(g outage) bool { return g.contains(p) })
	if i < 0 {
		return
	}
	whole := e.outages[i]
	before, after := whole, whole
	before.to, after.from = p, p
	e.outages = slices.Delete(e.outages, i, i+1)
	r.keepOutage(e, i, after)
	r.keepOutage(e, i, before)
	r.counters.touch(e)

	doubtful, change := before.doubt(), after.doubt()
	change.sub(new(whole.doubt()))
	if leap := e.bases[0].mark; leap != nil && leap.value.Compare(whole.from.value) <= 0 { // a return takes back only the doubt that is left
		leap.doubt.add(&change)
		leap.doubt.add(&doubtful)
	}
	r.addRise(m, o.key, whole.to.at, after.rise().Sub(whole.rise()), &change)
	r.addRise(m, o.key, p.at, before.rise(), &doubtful)
}

// addRise corrects a counter's window for a time. If that has closed, a new one takes the correction.
func (r *Reducer) addRise(m *Reading, key groupKey, at int64, by decimal.Sum, d *doubt) {
	start, end := r.calendar.period(at)
	r.key, _ = r.windowKey(r.key, start, m.Subject, key) // summarise has checked the key
	e := r.windows.byKey[string(r.key)]
	if e == nil {
		e = r.openWindow(r.identify(m), end, r.closingTime(m.Arrival, at, end, r.isLate(m, start, end)))
		e.opened = m.Arrival
	}
	r.unpack(e)
	g := &e.fields[0].growth
	g.increase = g.increase.Add(by)
	e.addDoubt(0, d)
	r.windows.touch(e)
}

func encodeOutages(b []byte, outages []outage) []byte {
	if len(outages) > 0 {
		b = append(b, byte(len(outages)))
	}
	for _, g := range outages {
		for _, p := range [...]point{g.from, g.to} {
			b = p.value.Sum().Encode(binary.AppendVarint(b, p.at))
		}
		b = g.limit.Encode(append(b, byte(g.kind)))
	}
	return b
}

func decodeOutages(in *varint.Reader) (outages []outage) {
	if in.Len() == 0 {
		return nil
	}
	for range min(in.Byte(), maxOutages) {
		from, to := point{in.Int(), decodeNumber(in)}, point{in.Int(), decodeNumber(in)}
		outages = append(outages, outage{from, to, min(doubtKind(in.Byte()), trusted), decimal.Decode(in)})
	}
	return outages
}
