package edges

import (
	"slices"

	"petiole/internal/fleet"
)

// Damage at the hub leaves an export's position intact, so the edge cannot notice it. The stream
// counts the lost messages, but does not know whose they were. If only one edge fills the stream,
// the tracker moves them from stored to lost in that edge's ledger. It does so in each report, and
// keeps the ledger that the edge has reported unchanged.

// measureDamage asks the streams that the edges fill for their damage. A stream that is offline or
// has no leader keeps its last count.
func (b *Tracker) measureDamage() {
	b.mu.Lock()
	edges := b.remembered()
	b.mu.Unlock()
	if len(edges) == 0 {
		return
	}
	streams := Streams(edges, b.o.Measure)
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, s := range streams {
		if key := streamKey(s.Account, s.Name); s.Damaged.Msgs > 0 && !s.Own {
			b.damaged[key] = s.Damaged
		} else {
			delete(b.damaged, key)
		}
	}
}

// chargeDamage counts a stream's damage as lost for the edge that fills it alone. The caller holds
// b.mu.
func (b *Tracker) chargeDamage(edges []fleet.Edge) {
	if fleet.Omits(fleet.HubDamaged.String()) {
		return
	}
	for key, damaged := range b.damaged {
		var fillers []*fleet.Edge
		for i := range edges {
			e := &edges[i]
			if slices.ContainsFunc(e.Exports, func(x fleet.Export) bool { return streamKey(e.Account, x.To) == key }) {
				fillers = append(fillers, e)
			}
		}
		if len(fillers) == 1 {
			charge(fillers[0], key.Name, damaged)
		}
	}
}

// charge moves damaged messages from stored to lost in an edge's exports to a stream.
func charge(e *fleet.Edge, to string, damaged fleet.Count) {
	e.Exports = slices.Clone(e.Exports) // the tracker's entry shares the slice
	for i := range e.Exports {
		x := &e.Exports[i]
		if l := x.Counts(); x.To == to && min(damaged.Msgs, l.Stored) > 0 {
			n := min(damaged.Msgs, l.Stored)
			l.Stored, damaged.Msgs = l.Stored-n, damaged.Msgs-n
			l.Lost[fleet.HubDamaged].Add(n, damaged.Last)
			x.SetLedger(l)
		}
	}
}

// discharge undoes charge, for a record that was read from the bucket.
func discharge(e *fleet.Edge) {
	e.Exports = slices.Clone(e.Exports)
	for i := range e.Exports {
		x := &e.Exports[i]
		if l := x.Counts(); l.Lost[fleet.HubDamaged].Msgs > 0 {
			l.Stored += l.Lost[fleet.HubDamaged].Msgs
			l.Lost[fleet.HubDamaged] = fleet.Count{}
			x.SetLedger(l)
		}
	}
}
