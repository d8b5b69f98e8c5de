package tracker

import (
	"slices"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// This file counts the losses of delivering imports that only the hub can see.

// delivering has the edges with an import that delivers, by the keys of their present and former devices.
type delivering map[string]*registry.Device

func (t *Tracker) delivering() delivering {
	if t.o.Devices == nil {
		return nil
	}
	all := delivering{}
	delivers := func(im plan.Import) bool { return im.Deliver }
	for _, d := range t.o.Devices() {
		if d.Revoked.IsZero() && slices.ContainsFunc(d.Imports, delivers) {
			for _, key := range append(slices.Clip(d.Former), d.Key) {
				all[key] = d
			}
		}
	}
	return all
}

func (d delivering) has(e *entry, im *fleet.Import) bool {
	shop := d[e.edge.ID]
	return shop != nil && isDelivered(shop.Imports, im)
}

func isDelivered(planned []plan.Import, im *fleet.Import) bool {
	return slices.ContainsFunc(planned, func(p plan.Import) bool { return p.Deliver && p.Stream == im.Stream })
}

func addLost(now time.Time, im *fleet.Import, n uint64) {
	if n > 0 {
		im.Lost, im.LostHeard = im.Lost+n, fleet.Second(now)
	}
}

// loseRemoved counts what the hub's stream has removed from a backlog since its last count, while the import stood still.
// An edge with a filter cannot tell such messages from those of other edges. New messages may hide a part of the loss.
// relieved is the result of [Tracker.relievedAt].
func (e *entry) loseRemoved(now time.Time, im *fleet.Import, is Backlog, relieved time.Time) {
	if e.edge.Online && im.Paused == "" {
		delete(e.awaited, im.Stream)
		return
	}
	was := e.awaited[im.Stream]
	stoodStill := was.Position == is.Position && was.Msgs > 0
	shrunk := is.Msgs < was.Msgs || is.Oldest.After(was.Oldest)
	if stoodStill && shrunk {
		addLost(now, im, max(was.Msgs-min(was.Msgs, is.Msgs), 1))
	}
	if e.awaited == nil {
		e.awaited = map[string]Backlog{}
	}
	if !relieved.IsZero() && is.Oldest.After(relieved) { // the whole backlog is the successor's
		is.Msgs = 0
	}
	e.awaited[im.Stream] = is
}
