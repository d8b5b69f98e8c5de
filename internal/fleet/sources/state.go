package sources

import (
	"encoding/binary"
	"errors"
	"fmt"

	"petiole/internal/base/varint"
	"petiole/internal/fleet/rule"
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

// stores reports whether s is learnt, or may fail the check without that.
func (t *Table) stores(s *machineState) bool {
	return s.learnt() || t.each.Within > 0 && s.hasNoField() && t.rule.Fields != nil
}

// keptFields is [rule.Rule.KeptFields] from a stored rule to the table's.
func (t *Table) keptFields(ruleText string) []int {
	former, err := rule.Parse(ruleText)
	if err != nil || t.rule == nil {
		return nil
	}
	return former.KeptFields(t.rule)
}

// Encode returns the stored form of the sources, and counts them as saved.
func (t *Table) Encode() []byte {
	t.unsaved = None
	naming, ruleText := t.settings()
	b := appendText(appendText([]byte{stateVersion, byte(len(t.fields))}, naming), ruleText)
	for _, name := range t.names() {
		s := t.byName[name]
		if !t.stores(s) {
			continue
		}
		b = binary.AppendVarint(binary.AppendVarint(append(appendText(b, name), flag(s.quiet), s.messages), s.last), s.last-s.usable)
		for _, f := range s.fields {
			b = append(binary.AppendVarint(binary.AppendVarint(b, s.last-f.at), f.blankSince), f.usable, f.missing, f.text, flag(f.optional), flag(f.overdue))
		}
	}
	return b
}

// Load fills an empty table from its stored form. It drops what other settings have made meaningless.
// After an error the table is empty.
func (t *Table) Load(stored []byte) error {
	in := varint.NewReader(stored)
	naming, ruleText := t.settings()
	version, width, sameNames, formerRule := in.Byte(), int(in.Byte()), in.Text() == naming, in.Text()
	kept := t.keptFields(formerRule)
	for sameNames && in.Len() > 0 && len(t.byName) < Max {
		s := t.addCandidate(in.Text())
		s.quiet, s.messages, s.last = in.Byte() == 1, in.Byte(), in.Int()
		s.usable = s.last - in.Int()
		for i := range width {
			f := field{s.last - in.Int(), in.Int(), in.Byte(), in.Byte(), in.Byte(), in.Byte() == 1, in.Byte() == 1}
			if i < len(kept) && kept[i] >= 0 {
				s.fields[kept[i]] = f
			}
		}
		if s.learnt() {
			t.dropCandidate(s)
		}
	}
	if version != stateVersion || in.Failed() {
		clear(t.byName)
		t.candidates, t.unsaved = nil, News
		return errors.New("they are damaged, or from a later version")
	}
	if !sameNames || formerRule != ruleText {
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
