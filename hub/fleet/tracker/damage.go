package tracker

import (
	"maps"
	"slices"

	"petiole/internal/fleet"
)

// Damage at the hub leaves an export's position intact, so the edge cannot notice it. The stream
// counts the lost messages, but does not know whose they were. If all its positions are of one edge,
// the tracker moves them from stored to lost in that edge's ledger. It does so in each report, and
// keeps the ledger that the edge has reported unchanged. It also sends the count to the edge, which
// does the same.

// measureDamage asks the streams that the edges fill for their damage. A stream that is offline or
// has no leader keeps its last count.
func (t *Tracker) measureDamage() {
	filled := map[fleet.Stream]bool{}
	t.mu.Lock()
	for _, e := range t.edges {
		for i := range e.edge.Exports {
			filled[streamKey(e.edge.Account, e.edge.Exports[i].Target())] = true
		}
	}
	t.mu.Unlock()
	if len(filled) == 0 {
		return
	}
	streams := t.o.Measure(slices.Collect(maps.Keys(filled)))
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.damaged, func(_, s fleet.Stream) bool { return s.Damaged.Msgs == 0 })
	for _, s := range streams {
		s.Damaged.Msgs -= min(s.Damaged.Msgs, s.Reset)
		t.damaged[streamKey(s.Account, s.Name)] = s
	}
}

// soleFillers returns the only listed edge that exports to each damaged stream. The caller holds t.mu.
func (t *Tracker) soleFillers() map[fleet.Stream]*entry {
	sole := map[fleet.Stream]*entry{}
	for key, s := range t.damaged {
		if s.Damaged.Msgs == 0 || s.Own {
			continue
		}
		var fillers []*entry
		for _, e := range t.edges {
			fills := func(x fleet.Export) bool { return streamKey(e.edge.Account, x.To) == key }
			if !e.gone && slices.ContainsFunc(e.edge.Exports, fills) {
				fillers = append(fillers, e)
			}
		}
		if len(fillers) == 1 {
			sole[key] = fillers[0]
		}
	}
	return sole
}

// chargeDamage counts each edge's damaged messages as lost. That count stays with the edge when
// others join, unless a restore undoes the damage. The caller holds t.mu.
func (t *Tracker) chargeDamage(edges []fleet.Edge) {
	for i := range edges {
		e := &edges[i]
		known := t.edges[idOf(e)]
		for to, damaged := range known.damage {
			if s, measured := t.damaged[streamKey(e.Account, to)]; measured {
				damaged.Msgs = min(damaged.Msgs, s.Damaged.Msgs)
				known.setDamage(to, damaged)
			}
			charge(e, to, damaged)
		}
	}
}

// setDamage records how many of the edge's messages one of the hub's streams has lost.
func (e *entry) setDamage(to string, damaged fleet.Count) {
	if e.damage == nil {
		e.damage = map[string]fleet.Count{}
	}
	e.damage[to] = damaged
}

// charge moves damaged messages from stored to lost in an edge's exports to a stream.
func charge(e *fleet.Edge, to string, damaged fleet.Count) {
	e.Exports = slices.Clone(e.Exports) // the tracker's entry shares the slice
	for i := range e.Exports {
		x := &e.Exports[i]
		if l := x.Counts(); x.To == to && min(damaged.Msgs, l.Stored) > 0 {
			x.Charged = l.ChargeDamage(damaged)
			damaged.Msgs -= x.Charged
			x.SetLedger(l)
		}
	}
}

// loadDamage undoes charge for a record that was read from the bucket, and keeps its counts.
func (e *entry) loadDamage() {
	e.edge.Exports = slices.Clone(e.edge.Exports)
	for i := range e.edge.Exports {
		x := &e.edge.Exports[i]
		if damaged := x.Counts().Lost[fleet.HubDamaged]; x.Charged > 0 {
			damaged.Msgs = x.Charged + e.damage[x.To].Msgs
			e.setDamage(x.To, damaged)
		}
		x.DischargeDamage()
	}
}

// notifyDamage sends a notice to each connected edge whose counts of damage differ from those in the
// report. The caller holds t.writing.
func (t *Tracker) notifyDamage(edges []fleet.Edge) {
	t.sentDamage.send(edges, t.o.NotifyDamage, func(e *fleet.Edge) (fleet.DamageNotice, bool) {
		news := t.damageNews(e)
		return fleet.DamageNotice{Account: e.Account, Edge: e.ID, Exports: news}, len(news) > 0
	})
}

// damageNews returns the counts of damage that a connected edge lacks, by the exports' keys.
func (t *Tracker) damageNews(e *fleet.Edge) (news map[string]uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range e.Exports {
		x := &e.Exports[i]
		_, measured := t.damaged[streamKey(e.Account, x.To)]
		noLedger := x.Key == "" || x.Ledger == nil
		if !measured || !e.Online || noLedger {
			continue
		}
		n := x.Charged
		if x.Carried != nil { // so many may have come from replaced hardware
			n -= min(n, x.Carried.Stored)
		}
		if n == x.KnownDamage {
			continue
		}
		if news == nil {
			news = map[string]uint64{}
		}
		news[x.Key] = n
	}
	return news
}
