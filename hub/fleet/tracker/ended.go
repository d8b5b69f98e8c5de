package tracker

import (
	"slices"
	"time"

	"petiole/internal/fleet"
)

// observeEnded takes the last counts of the links that have ended, and notes in t.saved which of
// them it no longer needs. The caller holds t.mu.
func (t *Tracker) observeEnded(now time.Time, links []fleet.Edge, online map[id]*fleet.Edge, replaced []replacement) {
	t.saved = nil
	for i := range links {
		last := &links[i]
		if last.Online {
			continue
		}
		switch known, next := t.edges[idOf(last)], online[idOf(last)]; {
		case next != nil && next.Connected.Equal(last.Connected): // it has ended during the poll
			continue
		case next != nil: // the edge has reconnected, and sends a new report
		case known == nil && t.inherited(last, replaced):
		case known == nil, !last.Connected.Before(known.edge.Connected) && !endsWith(&known.edge, last):
			t.entryOf(last).finish(now, last)
			continue
		case !known.gone && endsWith(&known.edge, last) && !endsWith(&known.stored, last):
			continue
		}
		t.saved = append(t.saved, fleet.Link{Account: last.Account, Edge: last.ID, Connected: last.Connected})
	}
}

// endsWith reports whether e has the last state of a link.
func endsWith(e, last *fleet.Edge) bool { return !e.Online && e.Seen.Equal(last.Seen) }

// inherited reports whether a device's counts, if it has any, have passed to its replacement.
func (t *Tracker) inherited(last *fleet.Edge, replaced []replacement) bool {
	device := idOf(last)
	lists := func(x fleet.Export) bool {
		return slices.ContainsFunc(x.Replaced, func(m fleet.Replaced) bool { return m.ID == device.device })
	}
	return slices.ContainsFunc(replaced, func(r replacement) bool {
		next := t.edges[r.next]
		return r.former == device && next != nil && (len(last.Exports) == 0 || slices.ContainsFunc(next.exports, lists))
	})
}

// finish records the last state of a link. That lacks live entries, upgrades and most of the imports, so the entry
// keeps what it knows of those.
func (e *entry) finish(now time.Time, last *fleet.Edge) {
	if e.edge.ID == "" {
		last.Version = "" // it may be on trial, and a rollout would take it for confirmed
		e.observe(now, last)
		return
	}
	if len(last.Exports) > 0 { // the edge has reported on this link
		e.mergeLedgers(now, last)
		e.edge.Exports = last.Exports
	}
	rememberConditions(now, &e.edge, last)
	e.edge.Reported = last.Reported
	earlier := e.edge.Below
	e.edge.Below = last.Below
	e.edge.RememberBelow(now, earlier)
	if last.Plan != nil && (last.Plan.ID != "" || !e.edge.Plan.HasNewer()) { // a status without an ID is no response
		e.edge.Plan = last.Plan
	}
	e.takeLastReads(last)
	if e.edge.Online {
		e.doubtLive()
	}
	e.edge.Online, e.edge.Absent, e.edge.Stopped = false, false, last.Stopped
	e.edge.Seen, e.edge.Unheard, e.edge.Connected, e.edge.Node = last.Seen, last.Unheard, last.Connected, last.Node
}

// confirmSaved passes t.saved on.
func (t *Tracker) confirmSaved() {
	t.mu.Lock()
	saved := t.saved
	t.mu.Unlock()
	if len(saved) > 0 && t.o.Saved != nil {
		t.o.Saved(saved)
	}
}
