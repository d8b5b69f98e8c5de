package completeness

import (
	"cmp"
	"slices"
	"time"
)

// Omission says that the logs may omit an edge's messages. The other edges would then make a stream look complete.
// No log stores it: its time waits for as long as the hub finds it.
type Omission struct {
	// Name has only the name that the edge claims, if the cause is [UnknownEdge].
	Name
	Cause  Cause     `json:"cause"` // MistypedTarget, MistypedSource or UnknownEdge
	Since  time.Time `json:"since,omitzero"`
	Advice string    `json:"advice"` // says why, and what to do
}

// Stranger stands for all unknown edges in periods, because their names are unverified.
const Stranger = "(unknown edge)"

// Shop returns the name whose periods show the omission.
func (o *Omission) Shop() string {
	if o.Cause == UnknownEdge {
		return Stranger
	}
	return o.Edge
}

// Concerns reports whether a stream may lack the messages. lists reports whether the reader has periods of an edge.
// Those then show what an unknown edge of that name owes.
func (o *Omission) Concerns(account, stream string, lists func(edge string) bool) bool {
	if o.Cause == UnknownEdge {
		return !lists(o.Edge)
	}
	return o.Account == account && o.Stream == stream
}

// Apply returns the periods of [Omission.Shop], in which no time since the omission is final. An edge without a log has none before.
func (o *Omission) Apply(periods []Period) (next []Period) {
	if len(periods) == 0 {
		periods = []Period{{State: Complete}}
	}
	doubted := Interval{Since: o.Since}
	for _, p := range periods {
		if !p.State.Final() || !p.Overlaps(doubted) {
			next = append(next, p)
			continue
		}
		waiting := Period{Interval: p.Within(doubted), State: Waiting, Cause: o.Cause, Reopens: true}
		if p.Since.Before(o.Since) {
			p.Until = o.Since
			next = append(next, p)
		}
		next = append(next, waiting)
	}
	return next
}

// Unlogged reports whether periods come from omissions alone, and so must vanish with them.
func Unlogged(periods []Period) bool {
	return len(periods) > 0 && periods[len(periods)-1].Cause.Unlogged()
}

// Unexplained drops the omissions that a log shows already, and sorts the others. all has the cluster's statements.
// It reuses list.
func Unexplained(list []Omission, all []Statement) []Omission {
	booked := make(map[Name]bool, 2*len(all))
	for i := range all {
		booked[all[i].Name] = true
		booked[Name{Edge: all[i].Edge}] = true
	}
	list = slices.DeleteFunc(list, func(o Omission) bool { return o.Cause.Unlogged() && booked[o.Name] })
	slices.SortFunc(list, func(a, b Omission) int { return cmp.Or(a.Compare(b.Name), a.Since.Compare(b.Since)) })
	return slices.Compact(list)
}
