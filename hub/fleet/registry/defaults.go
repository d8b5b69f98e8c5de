package registry

import (
	"context"
	"slices"
	"time"

	"petiole/internal/fleet/plan"
)

// A registry may have stored a fleet file's export_defaults. An export that lacks such a setting has then turned it
// off. Edges have defaults of their own, so the export must say so.

// spellOut returns the groups with [plan.ExportDefaults.SpellOut] applied to each.
func spellOut(groups []Group, d plan.ExportDefaults) []Group {
	groups = slices.Clone(groups)
	for i := range groups {
		groups[i].Exports = d.SpellOut(groups[i].Exports)
	}
	return groups
}

// ConvertDefaults spells the stored export_defaults out in all groups and in the plans of their edges, and removes
// them. It reports whether there were any.
func (r *Registry) ConvertDefaults(ctx context.Context) (converted bool, err error) {
	decide := func(s *state, now time.Time) ([]Entry, error) {
		converted = !s.fleet.defaults.IsZero()
		if !converted {
			return nil, nil
		}
		return s.withoutDefaults(now), nil
	}
	if r.replica != nil {
		err = r.changeShared(ctx, decide)
	} else {
		err = r.change(decide)
	}
	return converted, err
}

func (s *state) withoutDefaults(now time.Time) (changes []Entry) {
	f, event := &s.fleet, Event{Command: "upgrade", Changes: []string{"export_defaults are now part of each export"}}
	file := storedGroups{Groups: spellOut(f.groups, f.defaults), Laggards: laggards{}, Removed: f.removed, Hours: f.hours.storedHours}
	targets := s.targets(now)
	for name, d := range s.devices.all() {
		if !d.Revoked.IsZero() {
			targets = append(targets, Target{Name: name, Key: d.Key, Rights: d.Rights})
		}
	}
	groupOf := GroupFinder(f.groups, targets)
	for _, t := range targets {
		if groupOf(t.Name) < 0 { // its plan may be older than the defaults, and has then turned nothing off
			continue
		}
		before := t.Rights
		t.Exports = f.defaults.SpellOut(t.Exports)
		if t.Key != "" && f.laggards.has(t.Name, &before) {
			file.Laggards[t.Name] = termsDigest(&t.Rights)
		}
		if !t.Same(&before.Plan) {
			t.Touch(t.Changed) // a restored hub's plan must stay older than an edge's newer one
			event.add(t.Name, t.ChangesFrom(&before)...)
			changes = append(changes, s.store(t, now))
		}
	}
	return slices.Concat(changes, []Entry{{groupsKey, pack(file)}}, s.record(now, event))
}
