package devices

import (
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// Profiles returns the edges' labels and pauses by name. The caller must not modify the map.
func (r *Registry) Profiles() map[string]fleet.Profile { return r.state.Load().fleet.profiles }

// EditProfiles changes the profiles of the named edges, and records that as event. It returns the names of those
// that have changed.
func (r *Registry) EditProfiles(names []string, event Event, edit func(*fleet.Profile)) (changed []string, _ error) {
	err := r.change(func(s *state, now time.Time) (changes []Entry, _ error) {
		event := event
		for _, name := range names {
			before := s.fleet.profiles[name].At(now)
			next := before
			edit(&next)
			if next.Label == before.Label && next.Paused == before.Paused && next.Until.Equal(before.Until) {
				continue
			}
			event.add(name, plan.Changes(profileLines(before), profileLines(next))...)
			change := entry(profileKey+name, next)
			if next == (fleet.Profile{}) {
				change.Value = nil
			}
			changes = append(changes, change)
		}
		if changed = event.Edges; len(changed) == 0 {
			return nil, nil
		}
		return append(changes, s.record(now, event)...), r.fleetReady(event.Command)
	})
	return changed, err
}

func profileLines(p fleet.Profile) (lines []string) {
	if p.Label != "" {
		lines = append(lines, "label "+p.Label)
	}
	if p.Paused {
		lines = append(lines, p.PauseText())
	}
	return lines
}
