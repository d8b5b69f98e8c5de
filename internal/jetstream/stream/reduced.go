package stream

import (
	"encoding/binary"
	"maps"
	"slices"
	"strings"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// The keys under which a derived stream saves its [ReducerState].
const (
	KeyReducer    = "reducer"  // uvarint Step, and a byte for Incomplete
	PrefixReducer = "reducer/" // followed by a key of Values
)

// ReducerState is what the Reduced records of a derived stream have stored beside their messages.
type ReducerState struct {
	Step       uint64            // of the latest record
	Incomplete bool              // a record has been lost since the last reset
	Values     map[string][]byte // the values are immutable
}

// reducer tracks the changes to a ReducerState.
type reducer struct {
	ReducerState
	stepped bool
	// dirty has the keys that changed since the last checkpoint, and whether the store may have them.
	dirty map[string]bool
}

// ReducerState returns a copy of the state.
func (m *Machine) ReducerState() ReducerState {
	s := m.reducer.ReducerState
	s.Values = maps.Clone(s.Values)
	return s
}

// reduced applies a Reduced command. A derived stream has no limits of its own, and takes no orders
// from headers. So nothing can refuse a part of the record.
func (m *Machine) reduced(c *command.Reduced, r *Result) error {
	if c.Step <= m.reducer.Step {
		r.Err = command.ErrOutOfOrder
		return nil
	}
	for _, msg := range c.Msgs {
		// Copy the message, or it would keep the record's state allocated.
		msg.Time, msg.Header, msg.Data = max(msg.Time, m.lastTime), slices.Clone(msg.Header), slices.Clone(msg.Data)
		if err := m.append(&msg, m.ages.at(c.Time), 0); err != nil {
			return err
		}
		r.Seq = msg.Seq
	}
	m.reducer.apply(c)
	return nil
}

func (s *reducer) apply(c *command.Reduced) {
	s.Incomplete = !c.Reset && (s.Incomplete || c.Step != s.Step+1)
	s.Step, s.stepped = c.Step, true
	if c.Reset {
		for key := range s.Values {
			s.set(key, nil)
		}
	}
	for _, kv := range c.State {
		s.set(kv.Key, kv.Value)
	}
}

func (s *reducer) set(key string, value []byte) {
	if s.Values == nil {
		s.Values, s.dirty = map[string][]byte{}, map[string]bool{}
	}
	if _, changed := s.dirty[key]; !changed {
		s.dirty[key] = s.Values[key] != nil
	}
	if len(value) > 0 {
		s.Values[key] = slices.Clone(value)
		return
	}
	delete(s.Values, key)
	if !s.dirty[key] { // a key that comes and goes between two checkpoints leaves no trace
		delete(s.dirty, key)
	}
}

// restore loads a saved entry, and reports whether its key belongs to the reducer.
func (s *reducer) restore(key string, value []byte) bool {
	if key == KeyReducer {
		r := varint.NewReader(value)
		s.Step = r.Uint()
		s.Incomplete = r.Byte() != 0 || r.Failed()
		return true
	}
	key, ok := strings.CutPrefix(key, PrefixReducer)
	if ok {
		s.set(strings.Clone(key), value)
		delete(s.dirty, key)
	}
	return ok
}

func (s *reducer) changes(kvs []storage.KV) []storage.KV {
	if !s.stepped {
		return kvs
	}
	var incomplete byte
	if s.Incomplete {
		incomplete = 1
	}
	for key := range s.dirty {
		kvs = append(kvs, storage.KV{Key: PrefixReducer + key, Value: s.Values[key]})
	}
	return append(kvs, storage.KV{Key: KeyReducer, Value: append(binary.AppendUvarint(nil, s.Step), incomplete)})
}

func (s *reducer) touch() {
	s.stepped = s.Step > 0
	for key := range s.Values {
		s.dirty[key] = true
	}
}

func (s *reducer) saved() {
	s.stepped = false
	clear(s.dirty)
}
