package memtable

import "petiole/storage"

// ScanSubjects is a resumable Subjects that reports damage. The first call passes the cursor "",
// and the last call returns it. A subject that exists throughout is reported once or twice: the
// first call covers the subjects in memory, and all calls together cover the disk store.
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

// current returns a subject's counters, or known if the subject is only on disk. The caller holds
// the lock.
func (t *Table) current(name string, known sums) sums {
	if s := t.subjects[name]; s != nil {
		return s.sums
	}
	if t.complete {
		return sums{}
	}
	return known
}
