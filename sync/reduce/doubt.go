package reduce

import (
	"slices"
	"strings"

	"petiole/internal/base/decimal"
)

// doubtKind says how a counter's doubtful step is reported. The values are stored.
type doubtKind int

const (
	odd        doubtKind = iota // as an alarm
	afterPause                  // as a note, because a meter looks the same after an outage of its radio
	unreported                  // only in the summary, because a gauge looks the same
	trusted
)

// doubt is the doubtful part of an increase, by kind.
type doubt [trusted]decimal.Sum

func (d *doubt) add(other *doubt) {
	for kind, part := range other {
		d[kind] = d[kind].Add(part)
	}
}

func (d *doubt) sub(other *doubt) {
	for kind, part := range other {
		d[kind] = d[kind].Sub(part)
	}
}

func (w *window) addDoubt(field int, d *doubt) {
	if *d == (doubt{}) {
		return
	}
	f := w.editFlaws()
	if f.doubts == nil {
		f.doubts = make([]doubt, len(w.fields))
	}
	f.doubts[field].add(d)
}

func (w *window) doubtful(field int) (sum decimal.Sum) {
	if doubts := w.knownFlaws().doubts; doubts != nil {
		for _, part := range doubts[field] {
			sum = sum.Add(part)
		}
	}
	return sum
}

func appendDoubtful(b []byte, doubtful decimal.Sum) []byte {
	if doubtful == (decimal.Sum{}) {
		return b
	}
	return doubtful.Format(append(b, `,"doubtful":`...))
}

// Doubts counts the summaries whose "doubtful" needs a look.
type Doubts struct {
	Odd        DoubtCount `json:"odd,omitzero"`
	AfterPause DoubtCount `json:"after_pause,omitzero"` // the rise is doubtful only because it has followed a pause
}

// DoubtCount counts summaries, and has the subject and the key of the last one.
type DoubtCount struct {
	Summaries uint64 `json:"summaries"`
	Source    string `json:"source"`
}

// Add adds later counts.
func (d *Doubts) Add(later Doubts) {
	d.Odd.add(later.Odd)
	d.AfterPause.add(later.AfterPause)
}

func (c *DoubtCount) add(later DoubtCount) {
	if later.Summaries > 0 {
		*c = DoubtCount{c.Summaries + later.Summaries, later.Source}
	}
}

// count enters the doubts of a closing window.
func (d *Doubts) count(g group, doubts []doubt) {
	for kind, c := range [...]*DoubtCount{odd: &d.Odd, afterPause: &d.AfterPause} {
		if slices.ContainsFunc(doubts, func(f doubt) bool { return f[kind].Positive() }) {
			c.add(DoubtCount{1, strings.TrimSuffix(g.subject+" "+g.by, " ")})
			return
		}
	}
}
