package devices

import (
	"maps"
	"strings"

	"petiole/internal/fleet"
)

// Keys that versions before 0.5 ignore.
const (
	groupsKey  = "groups"
	undoKey    = "undo/"    // followed by a number, as in the history
	profileKey = "profile/" // followed by an edge's name
	harmsKey   = "harms/"   // followed by an edge's name, or by nothing for the hub's own
)

// fleetState is the part of a [state] that serves the operator. No edge's access depends on it, so an unreadable
// entry counts as absent.
type fleetState struct {
	groups   []Group
	undo     []Entry // the encoded steps, oldest first
	profiles map[string]fleet.Profile
	harms    map[string][]Harm
}

// storedGroups is the value of groupsKey.
type storedGroups struct {
	Groups []Group `json:"groups"`
}

func (f fleetState) apply(changes []Entry) fleetState {
	next := fleetState{f.groups, applyLog(undoKey, f.undo, changes), map[string]fleet.Profile{}, map[string][]Harm{}}
	maps.Copy(next.profiles, f.profiles)
	maps.Copy(next.harms, f.harms)
	for _, c := range changes {
		if name, ok := strings.CutPrefix(c.Key, profileKey); ok {
			_ = set(next.profiles, name, c.Value)
		} else if name, ok := strings.CutPrefix(c.Key, harmsKey); ok {
			_ = set(next.harms, name, c.Value)
		} else if c.Key == groupsKey {
			var stored storedGroups
			_ = unpack(c.Value, &stored)
			next.groups = stored.Groups
		}
	}
	return next
}
