package registry

import (
	"maps"
	"slices"
	"strings"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// The keys of the fleet's entries.
const (
	groupsKey       = "groups"
	undoKey         = "undo/"    // followed by a number, as in the history
	profileKey      = "profile/" // followed by an edge's name
	riskyChangesKey = "harms/"   // followed by an edge's name, or by nothing for the hub's own
)

// fleetState is the part of a [state] that serves the operator. No edge's link depends on it, so an unreadable
// entry counts as absent.
type fleetState struct {
	groups       []Group
	defaults     plan.ExportDefaults // until [Registry.ConvertDefaults]
	hours        calendars
	laggards     laggards
	removed      groupRemovals
	undo         []Entry // the encoded steps, oldest first
	profiles     map[string]fleet.Profile
	riskyChanges map[string][]RiskyChange
}

// storedGroups is the value of groupsKey.
type storedGroups struct {
	Groups   []Group             `json:"groups"`
	Laggards laggards            `json:"laggards,omitempty"`
	Removed  groupRemovals       `json:"removed_users,omitempty"`
	Defaults plan.ExportDefaults `json:"export_defaults,omitzero"`
	Hours    storedHours         `json:"hours,omitzero"`
}

// applied returns what the last fleet file has stored, without the laggards and the removals.
func (f *fleetState) applied() storedGroups {
	return storedGroups{Groups: f.groups, Defaults: f.defaults, Hours: f.hours.storedHours}
}

// laggards are the devices that differ from their group only because it has changed without them: they were
// revoked, or skipped. Each name has the digest of its rights.
type laggards map[string]string

func (l laggards) has(name string, r *Rights) bool { return l[name] != "" && l[name] == termsDigest(r) }

// Laggards returns the laggards that are not revoked, each with the rights that its group would give it.
func (r *Registry) Laggards() (updates []Updated) {
	var list []Target
	s := r.state.Load()
	for _, name := range slices.Sorted(maps.Keys(s.fleet.laggards)) {
		if d, ok := s.devices.lookup(name); ok && d.Revoked.IsZero() && s.fleet.laggards.has(name, &d.Rights) {
			list = append(list, Target{Name: name, Key: d.Key, Rights: d.Rights})
		}
	}
	groupOf := GroupFinder(s.fleet.groups, list)
	for _, t := range list {
		u := Updated{Target: t, Before: t.Rights}
		if k := groupOf(t.Name); k >= 0 {
			u.Rights, _ = s.fleet.groups[k].For(&t, t.Word()) // the next apply reports an error
		}
		updates = append(updates, u)
	}
	return updates
}

// Lags reports whether a device differs from its group only because that has changed without it.
func (r *Registry) Lags(d *Device) bool { return r.state.Load().fleet.laggards.has(d.Name, &d.Rights) }

// termsDigest leaves out what only an invitation says.
func termsDigest(r *Rights) string { return plan.HashOf([]byte(strings.Join(r.Terms(), "\n"))) }

// laggardsAfter returns the laggards once an event has stored these groups.
func (s *state) laggardsAfter(e *Event, groups []Group, p *Proposal) laggards {
	formerOf, groupOf, next := GroupFinder(s.fleet.groups, p.Targets), GroupFinder(groups, p.Targets), laggards{}
	for name, d := range s.devices.all() {
		t := &Target{Name: name, Key: d.Key, Rights: d.Rights}
		_, changed := e.ByEdge[name]
		if k := groupOf(name); changed || k < 0 || groups[k].Fits(t) {
			continue
		}
		if k := formerOf(name); k < 0 || s.fleet.groups[k].Fits(t) || s.fleet.laggards.has(name, &d.Rights) {
			next[name] = termsDigest(&d.Rights)
		}
	}
	return next
}

func (f fleetState) apply(changes []Entry) fleetState {
	next := f
	next.undo = applyLog(undoKey, f.undo, changes)
	next.profiles, next.riskyChanges = cloneFor(changes, profileKey, f.profiles), cloneFor(changes, riskyChangesKey, f.riskyChanges)
	for _, c := range changes {
		if name, ok := strings.CutPrefix(c.Key, profileKey); ok {
			_ = set(next.profiles, name, c.Value)
		} else if name, ok := strings.CutPrefix(c.Key, riskyChangesKey); ok {
			_ = set(next.riskyChanges, name, c.Value)
		} else if c.Key == groupsKey {
			var stored storedGroups
			_ = unpack(c.Value, &stored)
			next.groups, next.defaults, next.laggards = stored.Groups, stored.Defaults, stored.Laggards
			next.hours, next.removed = stored.Hours.parse(), stored.Removed
		}
	}
	return next
}
