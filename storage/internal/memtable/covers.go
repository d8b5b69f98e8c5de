package memtable

import (
	"strings"

	"petiole/storage"
)

// wholePrefix returns the prefix "a.b." of a filter with the single pattern "a.b.>". It returns
// false for any other filter.
func wholePrefix(f storage.Filter) (prefix string, ok bool) {
	if _, named := f.Name(); named || len(f.Patterns) != 1 {
		return "", false
	}
	prefix, ok = strings.CutSuffix(f.Patterns[0], ".>")
	return prefix + ".", ok && !storage.HasWildcard(prefix)
}

// covers reports whether f is known to select all messages, as "$KV.name.>" does in the stream of
// that key-value bucket. It is meant for streams with many subjects, and reads only two of them
// from disk: the disk store sorts subjects by name, so checking the first and the last is enough.
func (t *Table) covers(f storage.Filter) bool {
	if f.All() {
		return true
	}
	prefix, ok := wholePrefix(f)
	if !ok || t.disk == nil {
		return false
	}
	if !t.changedHavePrefix(prefix) {
		return false
	}
	first, err := t.disk.SubjectsAfter("", 1, nil)
	if err != nil || len(first) > 0 && !strings.HasPrefix(first[0].Name, prefix) {
		return false
	}
	beyond, err := t.disk.SubjectsAfter(prefix+"\xff\xff", 1, nil)
	return err == nil && len(beyond) == 0
}

// changedHavePrefix reports whether all subjects changed since the last checkpoint begin with
// prefix. It returns false for a stream with few subjects, where matching each one is faster.
func (t *Table) changedHavePrefix(prefix string) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.closed || t.complete && len(t.subjects) < minNameScan {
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
