package reduce

import (
	"math"
	"slices"

	"petiole/internal/fleet/reduce/rule"
)

// shape lets a strict rule of changes notice that a subject has renamed one of its fields. The rule would
// withhold each change of that field. A missing field alone proves nothing, because it may be optional.
// So a field counts as renamed if it vanishes while the reading gains a member that the rule does not name.
type shape struct {
	// These have a bit for each field.
	present  uint8 // in the last reading
	renamed  uint8
	optional uint8 // it has seemed renamed, and has returned

	others members // in the last reading
}

// members describes the members that the rule does not name, in the objects on the paths to its fields.
type members struct {
	count uint32 // those of the payload itself are in the upper half, so they decide a comparison
	names uint64 // a Bloom filter
}

// gained reports whether m has a member that before lacks. It may miss one that replaces another
// among many.
func (m members) gained(before members) bool {
	return m.count > before.count || m.names&^before.names != 0
}

const _ = uint8(1<<rule.MaxFields - 1) // a bit for each field fits

// noteShape records which fields a subject's reading has.
func (r *Reducer) noteShape(e *entry, present uint8, payload []byte) {
	s, before, others := &e.shape, e.shape, r.picker.others(payload)
	returned := s.renamed & present
	s.renamed, s.optional = s.renamed&^returned, s.optional|returned
	r.spoilt &^= uint64(returned) // another subject that lacks the field sets the bit again
	if others.gained(s.others) {
		s.renamed |= s.present &^ present &^ s.optional
	}
	s.present, s.others = present, others
	if *s != before {
		r.lasts.touch(e)
	}
}

func (p picker) others(payload []byte) (m members) {
	var top, nested int
	var count func(object []byte, path rule.Path)
	count = func(object []byte, path rule.Path) {
		scanObject(object, func(name, value []byte) {
			i := slices.IndexFunc(p, func(t target) bool {
				return len(t.path) > len(path) && t.path[len(path)] == string(name) && slices.Equal(t.path[:len(path)], path)
			})
			if i < 0 {
				m.names |= bloomBits(name, len(path))
			}
			switch {
			case i < 0 && len(path) == 0:
				top++
			case i < 0:
				nested++
			case len(p[i].path) > len(path)+1:
				count(value, p[i].path[:len(path)+1])
			}
		})
	}
	count(payload, nil)
	m.count = uint32(min(top, math.MaxUint16))<<16 | uint32(min(nested, math.MaxUint16))
	return m
}

// bloomBits selects two bits for a member's name. They are stored, so the hash has no random seed.
func bloomBits(name []byte, depth int) uint64 {
	h := uint64(depth)
	for _, c := range name {
		h = (h ^ h>>32 ^ uint64(c)) * 0x9e3779b97f4a7c15
	}
	return 1<<(h>>58) | 1<<(h>>52&63)
}
