package meta

import (
	"bytes"
	"errors"
	"iter"
	"math"
	"slices"

	"petiole/internal/base/treap"
)

// Value is a value in the meta state's key-value store, with the revision at which it was set.
type Value struct {
	Data []byte
	Rev  uint64 // 0 if the key does not exist
}

// Change sets a value, or deletes it if Value is nil.
type Change struct {
	Key   string // valid UTF-8
	Value []byte
	// IfRev makes the change conditional. It is the revision that the current value must have, or
	// [Absent] if the key must not exist, or 0 for no condition.
	IfRev uint64 `json:",omitempty"`
}

// Absent is the IfRev of a key that must not exist.
const Absent uint64 = math.MaxUint64

// ErrRevision means that the condition of a [Change] does not hold.
var ErrRevision = errors.New("the value has changed meanwhile")

// Value returns a key's value.
func (s *State) Value(key string) Value { return s.values.Get(key) }

// Values yields the values whose keys have the prefix, sorted by key.
func (s *State) Values(prefix string) iter.Seq2[string, Value] { return s.values.All(prefix) }

// ChangedValues returns the keys whose values were set or deleted since an earlier state, which may be nil.
func (s *State) ChangedValues(since *State) []string {
	var before *treap.Map[Value]
	if since != nil {
		before = since.values
	}
	same := func(a, b Value) bool { return a.Rev == b.Rev && bytes.Equal(a.Data, b.Data) }
	return treap.Changed(before, s.values, same)
}

// DiffersOnlyInValues reports whether nothing but values has changed since an earlier state.
func (s *State) DiffersOnlyInValues(since *State) bool {
	sameStreams := s.streams == since.streams && s.tombstones == since.tombstones && s.moves == since.moves
	sameMembers := slices.Equal(s.Nodes, since.Nodes) && slices.Equal(s.Removed, since.Removed)
	sameEra := s.Version == since.Version && s.Recovered == since.Recovered
	return sameStreams && sameMembers && sameEra
}

// put applies all changes or none.
func (t *step) put(changes []Change) Result {
	for _, c := range changes {
		have := t.values.Get(c.Key).Rev
		if have == 0 {
			have = Absent
		}
		if c.IfRev != 0 && c.IfRev != have {
			return Result{Stale: true}
		}
	}
	for _, c := range changes {
		if c.Value == nil {
			t.values = t.values.Without(c.Key)
		} else {
			t.values = t.values.With(c.Key, Value{c.Value, t.Rev})
		}
	}
	return Result{}
}
