package registry

import (
	"fmt"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// Profiles returns the edges' labels and pauses by name. The caller must not modify the map.
func (r *Registry) Profiles() map[string]fleet.Profile { return r.state.Load().fleet.profiles }

// EditProfiles changes the profiles of the named edges, and records that as event. It returns the names of those
// that have changed.
func (r *Registry) EditProfiles(names []string, event Event, edit func(name string, p *fleet.Profile, now time.Time)) (changed []string, _ error) {
	err := r.change(func(s *state, now time.Time) (changes []Entry, _ error) {
		event := event
		for _, name := range names {
			before := s.fleet.profiles[name].At(now)
			next := before
			edit(name, &next, now)
			after := next.At(now)
			if sameProfile(before, after) {
				continue
			}
			event.add(name, plan.Changes(profileLines(before), profileLines(after))...)
			change := entry(profileKey+name, next)
			if next == (fleet.Profile{}) {
				change.Value = nil
			}
			changes = append(changes, change)
		}
		changed = event.Edges
		if len(changed) == 0 {
			return nil, nil
		}
		return append(changes, s.record(now, event)...), nil
	})
	return changed, err
}

// sameProfile ignores who has signed, so that a repeated command changes nothing.
func sameProfile(a, b fleet.Profile) bool {
	samePause := a.Paused == b.Paused && a.From.Equal(b.From) && a.Until.Equal(b.Until)
	return samePause && a.Label == b.Label && a.Signed.Reason == b.Signed.Reason
}

func profileLines(p fleet.Profile) (lines []string) {
	if p.Label != "" {
		lines = append(lines, "label "+p.Label)
	}
	if text := p.PauseText(); p.Signed.Reason != "" {
		lines = append(lines, fmt.Sprintf("%s, and closed while it is away: %q", text, p.Signed.Reason))
	} else if text != "" {
		lines = append(lines, text)
	}
	return lines
}
