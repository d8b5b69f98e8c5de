package site

import (
	"bytes"
	"maps"
	"sync"

	"petiole/hub/cluster/meta"
	"petiole/internal/jetstream/lifecycle"
	"petiole/sync/export"
)

// states keeps the link's states and ledgers in the meta state. Lazy values wait in memory for the next write,
// so the link leader's death is like an edge's power cut.
type states struct {
	claim   *claim
	writing lifecycle.Lock

	mu   sync.Mutex
	lazy map[string][]byte
}

var _ export.LazyStore = (*states)(nil)

func (s *states) Get(key string) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	value, ok := s.lazy[key]
	if !ok {
		value, _ = s.claim.cluster.Value(statePrefix + key)
	}
	return bytes.Clone(value), nil
}

func (s *states) PutLazy(key string, value []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lazy[key] = bytes.Clone(value)
	return nil
}

func (s *states) Put(key string, value []byte) error { return s.write(map[string][]byte{key: value}) }

// flush writes the lazy values.
func (s *states) flush() error { return s.write(nil) }

// write commits the lazy values, and the newer ones in values.
func (s *states) write(values map[string][]byte) error {
	s.writing.Lock()
	defer s.writing.Unlock()
	s.mu.Lock()
	taken := maps.Clone(s.lazy)
	s.mu.Unlock()
	all := maps.Clone(taken)
	maps.Copy(all, values)
	if len(all) == 0 {
		return nil
	}
	var changes []meta.Change
	for key, value := range all {
		changes = append(changes, meta.Change{Key: statePrefix + key, Value: value})
	}
	if err := s.claim.put(changes...); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.lazy, func(key string, value []byte) bool { return bytes.Equal(value, taken[key]) })
	return nil
}
