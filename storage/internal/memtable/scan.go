package memtable

import "petiole/storage"

// ScanSubjects is like Subjects, but works in steps and reports damage. The caller passes "" as the
// first cursor, and then each returned cursor until that is "" again. A subject that exists
// throughout the scan is reported once or twice: the first call covers the subjects in memory, and
// all calls together cover the disk store.
func (t *Table) ScanSubjects(pattern, cursor string, fn func(string, storage.SubjectState)) (next string, err error) {
	t.mu.RLock()
	list, gen, complete, err := t.list, t.listGen, t.complete, t.writable()
	t.mu.RUnlock()
	if err != nil {
		return "", err
	}
	report := func(s *subj) {
		t.mu.RLock()
		now := t.current(s.name, s.sums)
		t.mu.RUnlock()
		if now.msgs > 0 {
			fn(s.name, now.state())
		}
	}
	if cursor == "" {
		for _, s := range t.matches.selected(pattern, list, gen) {
			report(s)
		}
		if complete {
			return "", nil
		}
	}
	subs, next, err := t.disk.Select(pattern, cursor, subjectsRead, nil)
	if err != nil {
		return "", t.markBroken(err)
	}
	for _, v := range subs {
		s := v.subj()
		report(&s)
	}
	return next, nil
}

// IsComplete reports whether all subjects are in memory.
func IsComplete(t *Table) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.complete
}

// current returns the counters of the named subject if it is in memory. Otherwise it returns the
// parameter known. The caller holds the lock.
func (t *Table) current(name string, known sums) sums {
	if s := t.subjects[name]; s != nil {
		return s.sums
	}
	if t.complete {
		return sums{}
	}
	return known
}
