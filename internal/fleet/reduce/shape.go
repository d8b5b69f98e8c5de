package reduce

import (
	"math"
	"slices"

	"petiole/internal/fleet/reduce/rule"
)

// shape lets a rule of changes notice that a subject has renamed one of its fields. The rule would
// withhold each change of that field. A missing field alone proves nothing, because it may be optional.
// So a field counts as renamed if it vanishes while the members that the rule does not name become more.
type shape struct {
	// These have a bit for each field.
	present  uint8 // in the last reading
	renamed  uint8
	optional uint8 // it has seemed renamed, and has returned

	others uint32 // see countOthers
}

const _ = uint8(1<<rule.MaxFields - 1) // a bit for each field fits

// noteShape records which fields a subject's reading has.
func (r *Reducer) noteShape(e *entry, present uint8, payload []byte) {
	s, others := &e.shape, r.picker.countOthers(trim(payload))
	returned := s.renamed & present
	s.renamed, s.optional = s.renamed&^returned, s.optional|returned
	r.spoilt &^= uint64(returned) // another subject that lacks the field sets the bit again
	if others > s.others {
		s.renamed |= s.present &^ present &^ s.optional
	}
	s.present, s.others = present, others
	r.table.touch(e)
}

// countOthers counts the members that the rule does not name, in the objects on the paths to its fields.
// Those of the payload itself are in the upper half, so they decide a comparison.
func (p picker) countOthers(payload []byte) uint32 {
	var top, nested int
	var count func(object []byte, path rule.Path)
	count = func(object []byte, path rule.Path) {
		scanObject(object, func(name, value []byte) {
			i := slices.IndexFunc(p, func(t target) bool {
				return len(t.path) > len(path) && t.path[len(path)] == string(name) && slices.Equal(t.path[:len(path)], path)
			})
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
	return uint32(min(top, math.MaxUint16))<<16 | uint32(min(nested, math.MaxUint16))
}
