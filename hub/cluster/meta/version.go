package meta

import (
	"fmt"
	"strings"

	"petiole/storage"
)

// ErrVersion means that a newer version has written a command or a snapshot.
var ErrVersion = fmt.Errorf("the cluster's metadata is %w", storage.ErrFormat)

// CommonVersion returns the highest protocol version, up to limit, that all members support,
// including offline ones.
func (s *State) CommonVersion(limit int) int {
	for _, n := range s.Nodes {
		limit = min(limit, n.Version)
	}
	return limit
}

// Require returns nil if the cluster's protocol version is at least version. Otherwise the error
// names the nodes to upgrade.
func (s *State) Require(version int) error {
	if version <= s.Version {
		return nil
	}
	var older []string
	for _, n := range s.Nodes {
		if n.Version < version {
			older = append(older, n.Name)
		}
	}
	remedy := "try again in a moment"
	if len(older) > 0 {
		remedy = "upgrade or remove " + strings.Join(older, ", ")
	}
	return refusal("the request needs version %d of the cluster protocol, and the cluster uses %d; %s", version, s.Version, remedy)
}
