package sources

import (
	"encoding/binary"
	"errors"
	"fmt"

	"petiole/internal/varint"
)

const stateVersion = 1

// Change says what a table has learnt since [Table.Encode].
type Change int

// The changes, in the order of their importance.
const (
	None     Change = iota
	Progress        // later times
	News            // a source, a field or an alarm has come or gone
)

// Unsaved returns the most important change since [Table.Encode].
func (t *Table) Unsaved() Change { return t.unsaved }

// settings returns what the sources' names depend on, and what their fields' history does.
func (t *Table) settings() (naming, ruleText string) {
	naming = fmt.Sprintf("%d %d ", t.each.Tokens, t.each.Parts)
	if t.rule == nil {
		return naming, ""
	}
	return naming + t.rule.By.String(), t.rule.String()
}

// Encode returns the stored form of the learnt sources, and counts them as saved.
func (t *Table) Encode() []byte {
	t.unsaved = None
	naming, ruleText := t.settings()
	b := appendText(appendText([]byte{stateVersion, byte(len(t.fields))}, naming), ruleText)
	for _, name := range t.names() {
		s := t.byName[name]
		if !s.learnt() {
			continue
		}
		b = binary.AppendVarint(binary.AppendVarint(append(appendText(b, name), flag(s.quiet)), s.last), s.last-s.usable)
		for _, f := range s.fields {
			b = append(binary.AppendVarint(b, s.last-f.at), f.usable, f.missing, f.text, flag(f.optional), flag(f.overdue))
		}
	}
	return b
}

// Load fills an empty table from its stored form. It drops what other settings have made meaningless.
// After an error the table is empty.
func (t *Table) Load(stored []byte) error {
	in := varint.NewReader(stored)
	naming, ruleText := t.settings()
	version, width, sameNames, sameRule := in.Byte(), int(in.Byte()), in.Text() == naming, in.Text() == ruleText
	for sameNames && in.Len() > 0 && len(t.byName) < Max {
		s := &source{name: in.Text(), quiet: in.Byte() == 1, last: in.Int(), fields: make([]field, len(t.fields)), index: -1, messages: learnAfter}
		s.usable = s.last - in.Int()
		for i := range width {
			f := field{s.last - in.Int(), in.Byte(), in.Byte(), in.Byte(), in.Byte() == 1, in.Byte() == 1}
			if sameRule && i < len(s.fields) {
				s.fields[i] = f
			}
		}
		t.byName[s.name] = s
	}
	if version != stateVersion || in.Failed() {
		clear(t.byName)
		t.unsaved = News
		return errors.New("they are damaged, or from a later version")
	}
	if !sameNames || !sameRule {
		t.unsaved = News
	}
	return nil
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

func flag(set bool) byte {
	if set {
		return 1
	}
	return 0
}
