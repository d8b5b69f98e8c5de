package meta

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"

	"petiole/internal/base/treap"
)

// snapshot is a State as JSON.
type snapshot struct {
	State
	Streams    []*Stream
	Tombstones []*Tombstone
	Moves      []*Move `json:",omitempty"`
	Values     map[string]Value
	Results    [2]map[string]*Result
	Deleted    [2]map[string]bool
}

// Encode returns the state's snapshot. Equal states have equal snapshots.
func (s *State) Encode() ([]byte, error) {
	return json.Marshal(&snapshot{
		State:      *s,
		Streams:    slices.Collect(s.All()),
		Tombstones: slices.Collect(s.tombstones.Values("")),
		Moves:      slices.Collect(s.Moves()),
		Values:     maps.Collect(s.Values("")),
		Results:    s.results.generations(),
		Deleted:    s.deleted.generations(),
	})
}

// Decode returns the state of a snapshot. known is the program's [Version].
func Decode(b []byte, known int) (*State, error) {
	var snap snapshot
	err := json.Unmarshal(b, &snap)
	invalid := func(st *Stream) bool {
		return st == nil || len(st.Nodes()) == 0 || st.Config.Replicas > 1<<8
	}
	invalidMove := func(m *Move) bool {
		return m == nil || m.Phase != Over && m.Stream == nil || m.In(Arriving) && invalid(m.Stream)
	}
	switch {
	case snap.Version > known:
		return nil, ErrVersion
	case err != nil:
		return nil, err
	case slices.Contains(snap.Nodes, nil), slices.Contains(snap.Tombstones, nil), slices.ContainsFunc(snap.Streams, invalid), slices.ContainsFunc(snap.Moves, invalidMove):
		return nil, errors.New("the snapshot of the cluster's metadata has an invalid entry")
	}
	s := snap.State
	for _, st := range snap.Streams {
		s.streams = s.streams.With(pathOf(st.Key()), st)
		s.count(1, st)
	}
	for _, m := range snap.Moves {
		s.setMove(m)
	}
	for _, t := range snap.Tombstones {
		s.tombstones = s.tombstones.With(t.path(), t)
	}
	s.values, s.results, s.deleted = treap.Of(snap.Values), recentOf(snap.Results), recentOf(snap.Deleted)
	return &s, nil
}
