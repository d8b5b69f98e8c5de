package reduce

import (
	"bytes"
	"encoding/json"
	"slices"
	"unicode/utf8"

	"petiole/internal/fleet/reduce/decimal"
	"petiole/internal/fleet/reduce/rule"
)

// trim removes what devices put around a payload: blanks, a byte order mark, and C's final NUL.
func trim(payload []byte) []byte {
	return bytes.TrimSpace(bytes.TrimRight(bytes.TrimPrefix(payload, []byte("\ufeff")), "\x00"))
}

func isObject(payload []byte) bool {
	return len(payload) > 0 && payload[0] == '{' && json.Valid(payload)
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
)

// picked has the JSON text of each field that a rule names, or nil for a missing one.
type picked [slots][]byte

func (p *picked) hasFields() bool {
	return slices.ContainsFunc(p[:rule.MaxFields], func(value []byte) bool { return value != nil })
}

// picker finds a rule's fields in a payload. Unlike a decoder, it allocates nothing, and it keeps
// the text of numbers.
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

// pick needs a valid JSON object. Of two members with one name, the last counts.
func (p picker) pick(object []byte) (found picked) {
	for name, value, rest := nextMember(object); value != nil; name, value, rest = nextMember(rest) {
		for _, t := range p {
			if t.path[0] == string(name) {
				found[t.slot] = descend(value, t.path[1:])
			}
		}
	}
	return found
}

func descend(value []byte, path rule.Path) []byte {
	switch {
	case len(path) == 0:
		return value
	case value[0] != '{':
		return nil
	}
	return picker{{path, 0}}.pick(value)[0]
}

// nextMember reads a valid object from its start, or from the end of a member. The value is nil
// after the last member.
func nextMember(text []byte) (name, value, rest []byte) {
	start := bytes.IndexByte(text, '"')
	if start < 0 {
		return nil, nil, nil
	}
	i := endOfString(text, start)
	name = unquote(text[start:i])
	for text[i] == ':' || text[i] <= ' ' {
		i++
	}
	end := endOfValue(text, i)
	return name, text[i:end], text[end:]
}

func endOfString(text []byte, i int) int {
	for i++; text[i] != '"'; i++ {
		if text[i] == '\\' {
			i++
		}
	}
	return i + 1
}

func endOfValue(text []byte, i int) int {
	for depth := 0; ; i++ {
		switch c := text[i]; {
		case depth == 0 && (c == ',' || c == '}' || c <= ' '):
			return i
		case c == '"':
			i = endOfString(text, i) - 1
		case c == '{' || c == '[':
			depth++
		case c == '}' || c == ']':
			depth--
		}
	}
}
