package stream

import (
	"strings"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/command"
	"petiole/storage"
)

// PrefixMisses starts the keys of the [command.Misses] of mirrors and sources. The rest is as for PrefixOrigin.
const PrefixMisses = "misses:"

// misses holds the counts of the mirrors and sources that have any.
type misses struct {
	counts map[string]command.Misses
	dirty  bool
}

func (s *misses) set(key string, m command.Misses) {
	if s.counts == nil {
		s.counts = map[string]command.Misses{}
	}
	s.counts[key], s.dirty = m, true
}

// restore loads saved counts, and reports whether they are valid.
func (s *misses) restore(key string, value []byte) bool {
	r := varint.NewReader(value)
	version, m := r.Byte(), command.ReadMisses(&r)
	if r.Failed() || version != 1 {
		return false
	}
	s.set(strings.Clone(key[len(PrefixMisses):]), m)
	s.dirty = false
	return true
}

func (s *misses) changes(kvs []storage.KV) []storage.KV {
	if s.dirty {
		for key, m := range s.counts {
			kvs = append(kvs, storage.KV{Key: PrefixMisses + key, Value: m.AppendTo([]byte{1})})
		}
	}
	return kvs
}

// Misses returns what the mirror or source with the given key has missed.
func (cs *Copies) Misses(key string) command.Misses { return cs.misses.counts[key] }
