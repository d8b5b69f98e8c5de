package tracker

import (
	"cmp"

	"petiole/internal/fleet"
	"petiole/internal/nats/access/accounts"
)

// FloorQuery asks how far the consumers of an import had come on an edge's former computers.
type FloorQuery struct {
	Hardware        // the present device is the last
	Stream   string `json:"stream"`
	Filter   string `json:"filter"`
}

// Floors returns the latest handover that answers q, or the zero value.
func (t *Tracker) Floors(q FloorQuery) (latest fleet.Handover) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, key := range q.Keys {
		e := t.edges[id{cmp.Or(q.Account, accounts.Global), key}]
		if e == nil {
			continue
		}
		list := e.edge.Handovers
		if present := i == len(q.Keys)-1; !present { // its successor may not have inherited yet
			list = handoversOf(e.edge.Seen, &e.edge, e.edge.Seen)
		}
		for _, h := range list {
			fits := h.Stream == q.Stream && h.Filter == q.Filter && len(h.Floors) > 0 && h.Device != q.Keys[len(q.Keys)-1]
			if fits && h.Seen.After(latest.Seen) {
				latest = h
			}
		}
	}
	return latest
}
