package table

import (
	"strings"

	"petiole/storage"
)

// wholePrefix returns what a name has to begin with for a pattern "a.b.>" to select it;
// false for any other pattern.
func wholePrefix(f storage.Filter) (prefix string, ok bool) {
	if _, named := f.Name(); named || len(f.Patterns) != 1 {
		return "", false
	}
	prefix, ok = strings.CutSuffix(f.Patterns[0], ".>")
	return prefix + ".", ok && !storage.HasWildcard(prefix)
}

// covers reports whether f is known to select all messages, as the filter of whoever reads
// a bucket of keys does. It is for many subjects, and looks at few: those of the image are
// in the order of their names, so that the first and the last one tell.
func (t *Table) covers(f storage.Filter) bool {
	if f.All() {
		return true
	}
	prefix, ok := wholePrefix(f)
	if !ok || t.image == nil {
		return false
	}
	if !t.changedHave(prefix) {
		return false
	}
	first, err := t.image.SubjectsAfter("", 1, nil)
	if err != nil || len(first) > 0 && !strings.HasPrefix(first[0].Name, prefix) {
		return false
	}
	beyond, err := t.image.SubjectsAfter(prefix+"\xff\xff", 1, nil)
	return err == nil && len(beyond) == 0
}

// changedHave reports whether the names of all subjects begin with prefix that the image
// need not have; false if there are few, and others are faster to look through.
func (t *Table) changedHave(prefix string) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.closed || t.complete && len(t.subjects) < worthNames {
		return false
	}
	for _, s := range []*set{t.active, t.frozen} {
		if s == nil {
			continue
		}
		for _, sub := range s.dirty {
			if sub.msgs > 0 && !strings.HasPrefix(sub.name, prefix) {
				return false
			}
		}
	}
	return true
}
