package tracker

import (
	"maps"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// withdrawalGrace covers the time in which an edge ends an import, and in which the tracker forgets it.
const withdrawalGrace = 2 * importGrace

// withdrawals tracks the imports that have just left an edge's plan. The hub ends the right to read before
// the edge has its new plan, so such an import fails for a moment.
type withdrawals struct {
	planned []plan.Import
	since   map[string]time.Time // by stream
}

// excuse hides the failures of those imports in the report of a connected edge.
func (w *withdrawals) excuse(now time.Time, e *fleet.Edge, planned []plan.Import) {
	has := func(stream string) bool {
		return slices.ContainsFunc(planned, func(im plan.Import) bool { return im.Stream == stream })
	}
	for _, im := range w.planned {
		if !has(im.Stream) {
			if w.since == nil {
				w.since = map[string]time.Time{}
			}
			w.since[im.Stream] = now
		}
	}
	w.planned = planned
	maps.DeleteFunc(w.since, func(stream string, t time.Time) bool { return has(stream) || now.Sub(t) >= withdrawalGrace })
	for stream := range w.since {
		e.Imports = slices.Clone(e.Imports) // the tracker shares the slice
		if im := e.Import(stream); im != nil {
			im.Error, im.Held, im.Emptied = "", false, false
		}
	}
}

// excuseWithdrawn calls [withdrawals.excuse] for the connected edges. The caller holds mu.
func (t *Tracker) excuseWithdrawn(now time.Time, edges []fleet.Edge, invited map[id]standing) {
	for i := range edges {
		at := idOf(&edges[i])
		if e := t.edges[at]; e != nil && edges[i].Online {
			e.withdrawn.excuse(now, &edges[i], invited[at].imports)
		}
	}
}
