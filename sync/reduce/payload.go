package reduce

import (
	"bytes"
	"encoding/json"
	"slices"
	"unicode/utf8"

	"petiole/internal/base/decimal"
	"petiole/internal/fleet/rule"
)

const null = "null"

func isNull(value []byte) bool { return value == nil || string(value) == null }

// number reads a number, which may stand in a JSON string.
func number(value []byte) (decimal.Number, bool) { return decimal.Parse(unquote(value)) }

// NumberOrBoolean reads a value as the summaries of a rule with "read" do.
func NumberOrBoolean(value []byte) (decimal.Number, bool) {
	switch text := unquote(value); {
	case isWord(text, "true"), isWord(text, "on"):
		return decimal.Whole(1), true
	case isWord(text, "false"), isWord(text, "off"):
		return decimal.Number{}, true
	default:
		return decimal.Parse(text)
	}
}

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
)

// picked has the JSON text of each field that a rule names, or nil for a missing one.
type picked [slots][]byte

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
	return pickerOf(p...)
}

// pickerOf leaves out the targets without a path.
func pickerOf(targets ...target) picker {
	return slices.DeleteFunc(targets, func(t target) bool { return t.path == nil })
}

// pick fails unless the payload is a JSON object. Of two members with one name, the last counts.
func (p picker) pick(payload []byte) (found picked, ok bool) {
	ok = scanObject(payload, func(name, value []byte) { p.take(&found, name, value) })
	if !ok {
		return picked{}, false
	}
	return found, true
}

// pickRepaired is like pick for the [Repair] of data, which it returns too.
func (p picker) pickRepaired(data []byte) (payload []byte, found picked, ok bool) {
	payload = tidy(data)
	found, ok = p.pick(payload)
	if !ok {
		payload = nullNonFinite(payload)
		found, ok = p.pick(payload)
	}
	return payload, found, ok
}

// take fills the slots whose paths begin with a member.
func (p picker) take(found *picked, name, value []byte) {
	for _, t := range p {
		if t.path[0] == string(name) {
			found[t.slot] = descend(value, t.path[1:])
		}
	}
}

// descend follows a path into a valid JSON value.
func descend(value []byte, path rule.Path) []byte {
	for _, wanted := range path {
		if n, ok := rule.Index(wanted); ok {
			value = element(value, n)
			continue
		}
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

// element returns the element n of a valid JSON value, or nil if it has none.
func element(array []byte, n int) (found []byte) {
	s := scanner{text: array}
	s.list('[', ']', func() bool {
		start := s.at
		ok := s.value()
		n--
		if ok && n < 0 {
			found = array[start:s.at]
		}
		return ok && found == nil
	})
	return found
}
