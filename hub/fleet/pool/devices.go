package pool

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"petiole/hub/cluster"
	"petiole/hub/cluster/meta"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/treap"
)

// devicesKey is the prefix of the keys under which the meta state stores the registry of invited
// edges. Each change of the registry also writes the key devicesKey itself, so that key's revision
// serves as the registry's version.
const devicesKey = "edges/devices/"

// sharedDevices implements [registry.Shared].
type sharedDevices struct {
	*cluster.Node
	read    *meta.State // the state that entries reflects
	entries *treap.Map[[]byte]
}

func (s *sharedDevices) Version() uint64 {
	_, rev := s.Value(devicesKey)
	return rev
}

func (s *sharedDevices) Entries() (entries *treap.Map[[]byte], version uint64) {
	state := s.State()
	for _, changed := range state.ChangedValues(s.read) {
		key, isEntry := strings.CutPrefix(changed, devicesKey)
		switch v := state.Value(changed); {
		case !isEntry, key == "":
		case v.Data == nil:
			s.entries = s.entries.Without(key)
		default:
			s.entries = s.entries.With(key, v.Data)
		}
	}
	s.read = state
	return s.entries, state.Value(devicesKey).Rev
}

func (s *sharedDevices) Swap(ctx context.Context, version uint64, entries []registry.Entry) error {
	changes := []meta.Change{{Key: devicesKey, Value: []byte{1}, IfRev: cmp.Or(version, meta.Absent)}}
	for _, e := range entries {
		changes = append(changes, meta.Change{Key: devicesKey + e.Key, Value: e.Value})
	}
	err := s.Put(ctx, changes...)
	if errors.Is(err, meta.ErrRevision) {
		return registry.ErrConflict
	}
	return err
}
