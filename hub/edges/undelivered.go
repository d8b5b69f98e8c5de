package edges

import (
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// This file counts the losses of delivering imports that only the hub can see.

// delivering lists the imports that deliver, by device key. Replaced hardware has those of its successor.
type delivering map[string][]plan.Import

func (t *Tracker) delivering() delivering {
	if t.o.Devices == nil {
		return nil
	}
	all, invited := delivering{}, t.o.Devices()
	for i := range invited {
		for _, im := range invited[i].Imports {
			if d := &invited[i]; im.Deliver && d.Revoked.IsZero() {
				for _, key := range append(slices.Clip(d.Former), d.Key) {
					all[key] = append(all[key], im)
				}
			}
		}
	}
	return all
}

func (d delivering) has(e *entry, im *fleet.Import) bool {
	return slices.ContainsFunc(d[e.edge.ID], plan.Import{Stream: im.Stream}.Conflicts)
}

func addLost(now time.Time, im *fleet.Import, n uint64) {
	if n > 0 {
		im.Lost, im.LostHeard = im.Lost+n, fleet.Second(now)
	}
}

// loseRemoved counts what the hub's stream has removed from a backlog since its last count, while the import stood still.
// An edge with a filter cannot tell such messages from those of other edges. New messages may hide a part of the loss.
func (e *entry) loseRemoved(now time.Time, im *fleet.Import, is Backlog) {
	if e.edge.Online && im.Paused == "" {
		delete(e.awaited, im.Stream)
		return
	}
	if was := e.awaited[im.Stream]; was.Position == is.Position && was.Msgs > 0 && (is.Msgs < was.Msgs || is.Oldest.After(was.Oldest)) {
		addLost(now, im, max(was.Msgs-min(was.Msgs, is.Msgs), 1))
	}
	if e.awaited == nil {
		e.awaited = map[string]Backlog{}
	}
	e.awaited[im.Stream] = is
}

// loseUndelivered counts what replaced hardware has left. Its successor begins at the stream's end.
func (e *entry) loseUndelivered(now time.Time, d delivering) {
	e.edge.Imports = slices.Clone(e.edge.Imports) // earlier reports share the slice
	for i := range e.edge.Imports {
		if im := &e.edge.Imports[i]; d.has(e, im) {
			addLost(now, im, im.Lacks+im.Pending)
		}
	}
}
