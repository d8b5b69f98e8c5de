package fleet

import (
	"slices"
	"time"
)

// An edge has one [Verdict]. This file finds what that must not hide.

// FurtherLosses returns the advice about each loss of a judged edge that its verdict does not name.
func (r *Report) FurtherLosses(e *Edge) (list []string) {
	add := func(advice string) {
		if advice != "" && advice != e.Advice && !slices.Contains(list, advice) {
			list = append(list, advice)
		}
	}
	for i := range e.Exports {
		add(e.Exports[i].lossAdvice(r.Time))
	}
	add(e.MQTTLoss.Advice(r.Time))
	return list
}

// Refusing returns the exports of this edge whose streams refuse messages now. It is empty at a hub.
// A refusal counts for a minute, or for an hour while messages from before it still wait.
func (r *Report) Refusing() (list []*Export) {
	if r.Here == "" || len(r.Edges) == 0 {
		return nil
	}
	for i := range r.Edges[0].Exports {
		x := &r.Edges[0].Exports[i]
		refused, lasts := x.Counts().Refused, time.Minute
		if x.Waiting > 0 && !x.Oldest.After(refused.Last) {
			lasts = time.Hour
		}
		if refused.Msgs > 0 && r.Time.Sub(refused.Last).Abs() < lasts {
			list = append(list, x)
		}
	}
	return list
}
