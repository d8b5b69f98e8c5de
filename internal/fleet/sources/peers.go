package sources

import (
	"slices"
	"strings"
)

// peers describes the sources that have established a named field. A new source is compared with them.
type peers struct {
	fields uint8          // a bit for each such field
	kinds  map[string]int // their number by kindOf; empty without expect_each
}

func (t *Table) peers() peers {
	if t.rule == nil || t.rule.Fields == nil {
		return peers{}
	}
	p := peers{kinds: map[string]int{}}
	for _, s := range t.byName {
		var established uint8
		for i := range s.fields {
			established |= flag(s.fields[i].usable >= streak) << i
		}
		p.fields |= established
		if established != 0 && t.each.Within > 0 {
			kind, _ := kindOf(s.name)
			p.kinds[kind]++
		}
	}
	return p
}

// resemble reports whether s is evidently a machine like the peers. One peer with its last token is too little,
// because that token may name the machine, as in data.m1 and status.m1.
func (p peers) resemble(s *machineState) bool {
	kind, keyed := kindOf(s.name)
	return p.kinds[kind] > 1 || keyed && p.kinds[kind] > 0
}

// kindOf returns all that precedes a source's key, or without a key its last token.
func kindOf(name string) (kind string, keyed bool) {
	if i := strings.IndexByte(name, ' '); i >= 0 {
		return name[:i+1], true
	}
	return name[strings.LastIndexByte(name, '.')+1:], false
}

// hasNoField reports whether the source keeps sending, and has never had any of the rule's fields.
func (s *machineState) hasNoField() bool {
	return len(s.fields) > 0 && !slices.ContainsFunc(s.fields, func(f field) bool { return !f.never() })
}
