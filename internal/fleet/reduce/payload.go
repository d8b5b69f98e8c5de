package reduce

import (
	"bytes"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"petiole/internal/fleet/reduce/decimal"
	"petiole/internal/fleet/reduce/rule"
)

// trim removes what devices put around a payload: blanks, a byte order mark, and C's final NUL.
func trim(payload []byte) []byte {
	return bytes.TrimSpace(bytes.TrimRight(bytes.TrimPrefix(payload, []byte("\ufeff")), "\x00"))
}

func isNull(value []byte) bool { return value == nil || string(value) == "null" }

// number reads a number, which may stand in a JSON string.
func number(value []byte) (decimal.Number, bool) { return decimal.Parse(unquote(value)) }

// unquote returns the text of a JSON string, and any other value as it is.
func unquote(value []byte) []byte {
	if len(value) < 2 || value[0] != '"' || value[len(value)-1] != '"' {
		return value
	}
	if bytes.IndexByte(value, '\\') < 0 && utf8.Valid(value) {
		return value[1 : len(value)-1]
	}
	var text string
	if json.Unmarshal(value, &text) != nil {
		return value
	}
	return []byte(text)
}

// A rule's fields have the first slots.
const (
	timeSlot = rule.MaxFields + iota
	bySlot
	slots
	anySlot = slots // matches each reading that a rule of changes has searched for fields
)

// picked has the JSON text of each field that a rule names, or nil for a missing one.
type picked [slots][]byte

func (p *picked) hasFields() bool {
	return slices.ContainsFunc(p[:rule.MaxFields], func(value []byte) bool { return value != nil })
}

// match notes whether a reading has had the field in a slot.
func (r *Reducer) match(slot int, found bool) {
	if found {
		r.matched |= 1 << slot
	}
}

// noteSpoilt records that the rule has passed over a value of these fields, which have a bit each: a
// summarised reading had something other than a number there, or a withheld one had renamed it.
func (r *Reducer) noteSpoilt(fields uint64) {
	r.spoilt |= fields
	r.spoiltAt = r.lastArrival
}

// Unmatched lists, in quotes, the fields that the rule has never found, and that are probably mistyped.
// A field of a summary must have held a number. It also lists those spoilt within the last day of readings.
func (r *Reducer) Unmatched() string {
	var names []string
	for _, t := range r.picker {
		if r.matched != 0 && (r.matched&^r.spoilt)&(1<<t.slot) == 0 && t.slot != timeSlot {
			names = append(names, strconv.Quote(t.path.Name()))
		}
	}
	return strings.Join(names, ", ")
}

// picker finds a rule's fields in a payload.
type picker []target

type target struct {
	path rule.Path
	slot int
}

func newPicker(r *rule.Rule) picker {
	p := picker{{r.Time, timeSlot}, {r.By, bySlot}}
	for i, path := range r.Fields {
		p = append(p, target{path, i})
	}
	return slices.DeleteFunc(p, func(t target) bool { return t.path == nil })
}

// pick fails unless the payload is a JSON object. Of two members with one name, the last counts.
func (p picker) pick(payload []byte) (found picked, ok bool) {
	ok = scanObject(payload, func(name, value []byte) {
		for _, t := range p {
			if t.path[0] == string(name) {
				found[t.slot] = descend(value, t.path[1:])
			}
		}
	})
	return found, ok
}

// descend follows a path into a valid JSON value.
func descend(value []byte, path rule.Path) []byte {
	for _, wanted := range path {
		object := value
		value = nil
		scanObject(object, func(name, member []byte) {
			if wanted == string(name) {
				value = member
			}
		})
	}
	return value
}
