package erase

import (
	"cmp"
	"slices"
	"time"

	"petiole/hub/sinks/sink"
	"petiole/internal/fleet"
	"petiole/internal/nats/access/accounts"
)

// This file judges the copies that edges have of erased messages. It does no I/O.

// CopyState says whether an edge still has bytes of the messages.
type CopyState string

// The states, from the best to the worst. Only an edge's own report makes its copies [Gone].
const (
	Gone     CopyState = "gone"
	Yours    CopyState = "yours" // the edge can never report, so its computer is the operator's task
	Expiring CopyState = "expiring"
	Overdue  CopyState = "overdue"
	Unknown  CopyState = "unknown"
	Staying  CopyState = "staying"
)

var copyStates = []CopyState{Gone, Yours, Expiring, Overdue, Unknown, Staying}

// Pending reports whether an erasure still waits for the edge.
func (s CopyState) Pending() bool { return s != Gone && s != Yours }

// Copies describes what one edge or site has of the messages.
type Copies struct {
	Edge  string    `json:"edge"`
	State CopyState `json:"state"`
	// Due is when expiring or overdue copies should be gone.
	Due time.Time `json:"due,omitzero"`
	// Why says why the copies stay or are the operator's, or why their state is unknown.
	Why string `json:"why,omitempty"`
	// Unlinked is the last contact with an edge that has no link.
	Unlinked time.Time `json:"unlinked_since,omitzero"`
	// Replaced says that the edge has had another computer, which may have the messages too.
	Replaced bool `json:"replaced_computer,omitempty"`
}

// JudgeCopies returns the state of each edge that exports to a table, or has sent one of its erased messages, worst first.
// No search reaches an edge, so its copies are gone only if it has nothing from before the time changed. It then has
// nothing that old to deliver either. edges has all that the hub's clusters know.
func JudgeCopies(t *Table, changed time.Time, edges []fleet.Edge, now time.Time) []Copies {
	byName, senders := map[string][]*fleet.Edge{}, map[string]sink.EdgeCopies{}
	for i := range edges {
		e := &edges[i]
		if !t.reaches(e) {
			continue
		}
		byName[e.Name] = append(byName[e.Name], e)
		if t.isFedBy(e) {
			senders[e.Name] = sink.EdgeCopies{Edge: e.Name}
		}
	}
	for _, sent := range t.Edges {
		if sent.Edge != "" {
			senders[sent.Edge] = sent
		}
	}
	list := []Copies{}
	for name, sent := range senders {
		sent.Latest = fleet.Later(sent.Latest, changed)
		list = append(list, judgeName(sent, byName[name], t.Feeders, now))
	}
	slices.SortFunc(list, func(a, b Copies) int { return cmp.Or(compareCopies(b, a), cmp.Compare(a.Edge, b.Edge)) })
	return list
}

// compareCopies puts the better first.
func compareCopies(a, b Copies) int {
	return cmp.Or(slices.Index(copyStates, a.State)-slices.Index(copyStates, b.State), a.Due.Compare(b.Due))
}

func (t *Table) isFedBy(e *fleet.Edge) bool {
	return slices.ContainsFunc(t.Feeders, func(stream string) bool {
		_, exports := e.ResidualCopies(stream)
		return exports
	})
}

func (t *Table) reaches(e *fleet.Edge) bool {
	return cmp.Or(e.Account, accounts.Global) == t.Account && !e.Stranger
}

// Importers names the edges that copy a table's streams from the hub. They report nothing about those copies.
func Importers(t *Table, edges []fleet.Edge) (names []string) {
	for _, stream := range t.Feeders {
		isStream := func(im fleet.Import) bool { return im.Stream == stream }
		imports := func(e fleet.Edge) bool { return t.reaches(&e) && slices.ContainsFunc(e.Imports, isStream) }
		if slices.ContainsFunc(edges, imports) {
			names = append(names, "the edges that import "+stream)
		}
	}
	return names
}

// judgeName returns the worst state among the computers that have an edge's name.
func judgeName(sent sink.EdgeCopies, computers []*fleet.Edge, streams []string, now time.Time) Copies {
	if len(computers) == 0 {
		return Copies{Edge: sent.Edge, State: Yours, Why: "the hub lists no edge with this name"}
	}
	var all []Copies
	for _, e := range computers {
		all = append(all, judgeComputer(sent, e, streams, now))
	}
	worst := slices.MaxFunc(all, compareCopies)
	worst.Replaced = slices.ContainsFunc(all, func(c Copies) bool {
		outranked := c.State == Yours && worst.State != Yours
		return c.Replaced || outranked
	})
	return worst
}

func judgeComputer(sent sink.EdgeCopies, e *fleet.Edge, streams []string, now time.Time) Copies {
	c := Copies{Edge: sent.Edge}
	if !e.Online {
		c.Unlinked = e.Seen
	}
	c.Replaced = slices.ContainsFunc(e.Exports, func(x fleet.Export) bool { return len(x.Replaced) > 0 })
	delivered, latest := fleet.Later(sent.Latest, sent.Stored), sent.Latest
	if e.Site {
		latest = delivered
	}
	latest = latest.Add(time.Microsecond - 1) // the table has cut off the nanoseconds
	remains, why := residualsOf(e, streams)
	switch {
	case remains != nil && remains.Gone(latest):
		c.State = Gone
	case !e.Revoked.IsZero():
		c.State, c.Why = Yours, "it is revoked, and reports no more"
	case remains == nil:
		c.State, c.Why = Unknown, why
	case remains.Stay != "":
		c.State, c.Why = Staying, remains.Stay
	case remains.Due(delivered).After(now):
		c.State, c.Due = Expiring, remains.Due(delivered)
	default:
		c.State, c.Due = Overdue, remains.Due(delivered)
	}
	return c
}

// residualsOf returns an edge's answer for all its exports to some streams, or why there is none.
func residualsOf(e *fleet.Edge, streams []string) (all *fleet.ResidualCopies, why string) {
	for _, stream := range streams {
		remains, exports := e.ResidualCopies(stream)
		if exports && remains == nil {
			return nil, "it has not said, which needs a link"
		}
		all = all.And(remains)
	}
	if all == nil {
		return nil, "it reports no export to the stream"
	}
	return all, ""
}
