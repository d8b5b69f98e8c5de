package registry

import (
	"slices"
	"time"

	"petiole/internal/base/health"
	"petiole/node/ops/admin"
)

// acksKey is the entry with the acknowledgements of the hub's own events.
const acksKey = "acks"

// Acks returns the acknowledgements of the hub's own events.
func (r *Registry) Acks() health.Acks { return r.state.Load().acks }

// Acknowledge ends the alarms of the hub's own events on all nodes.
func (r *Registry) Acknowledge(events health.List, by admin.Caller) error {
	return r.change(func(s *state, now time.Time) ([]Entry, error) {
		open := slices.DeleteFunc(s.fleet.allRiskyChanges(), func(h RiskyChange) bool { return h.Among(events) })
		changes := append(s.record(now, AckEvent(events, by)), s.fleet.setRiskyChanges(open)...)
		return append(changes, entry(acksKey, s.acks.Add(events.Acks()))), nil
	})
}

// AckEvent describes acknowledged events for the history.
func AckEvent(events health.List, by admin.Caller) Event {
	e := Event{By: by, Command: "ack"}
	for _, c := range events {
		if line := string(c.Code) + ": " + c.Text; c.Edge == "" {
			e.Changes = append(e.Changes, line)
		} else {
			e.add(c.Edge, line)
		}
	}
	return e
}
