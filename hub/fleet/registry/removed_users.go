package registry

import (
	"fmt"
	"slices"
	"strings"

	"petiole/internal/fleet/logins"
)

// removedKey is the key prefix of a shop's removed users. The edge's name follows it. The list has a key of its
// own, so that it outlasts the device.
const removedKey = "removed-users/"

// removedUsers has each edge's [logins.Set.Removed], by its name. Treat it as immutable.
type removedUsers map[string][]string

func (r removedUsers) apply(changes []Entry) (removedUsers, error) {
	next := cloneFor(changes, removedKey, r)
	for _, c := range changes {
		name, ok := strings.CutPrefix(c.Key, removedKey)
		if !ok {
			continue
		}
		if err := set(next, name, c.Value); err != nil {
			return r, fmt.Errorf("%s: %w", c.Key, err)
		}
	}
	return next, nil
}

// after returns the edge's removed users once next has replaced before, and the changes that store them.
func (r removedUsers) after(name string, before, next *logins.Set) ([]string, []Entry) {
	switch removed := logins.RemovedAfter(r[name], before, next); {
	case slices.Equal(removed, r[name]):
		return removed, nil
	case len(removed) == 0:
		return nil, []Entry{{Key: removedKey + name}}
	default:
		return removed, []Entry{entry(removedKey+name, removed)}
	}
}

// storeRemovals returns the changes that store the users that an update takes from a joined edge.
func (s *state) storeRemovals(u *Update, t *Updated) []Entry {
	if t.Key == "" { // an invitation counts when it is used
		return nil
	}
	before := t.Before.Clients
	if running := u.Running[t.Key]; running != nil && running.Clients.Digest() == t.Clients.Digest() {
		before = nil // it takes back what the edge never got
	}
	_, changes := s.removed.after(t.Name, before, t.Clients)
	return changes
}
