package table

import "petiole/storage"

// ScanSubjects is Subjects in steps, and takes no subject into memory. The first step has the
// cursor "", and the last one returns it. A subject that exists throughout is reported once or
// twice: the first step covers those in memory, and all steps together cover the image.
func (t *Table) ScanSubjects(pattern, cursor string, fn func(string, storage.SubjectState)) (next string, err error) {
	t.mu.RLock()
	list, complete, err := t.list, t.complete, t.writable()
	t.mu.RUnlock()
	if err != nil {
		return "", err
	}
	report := func(name string, v sums) {
		if pattern != "" && !storage.MatchSubject(pattern, name) {
			return
		}
		if v = t.current(name, v); v.msgs > 0 {
			fn(name, storage.SubjectState{Msgs: v.msgs, First: v.first, Last: v.last})
		}
	}
	if cursor == "" {
		for _, s := range list {
			t.mu.RLock()
			v := s.sums
			t.mu.RUnlock()
			report(s.name, v)
		}
		if complete {
			return "", nil
		}
	}
	subs, err := t.image.SubjectsAfter(cursor, subjectsRead, nil)
	if err != nil {
		return "", t.breaks(err)
	}
	for _, v := range subs {
		report(v.Name, sums{v.Msgs, v.Bytes, v.First, v.Last})
	}
	if len(subs) < subjectsRead {
		return "", nil
	}
	return subs[len(subs)-1].Name, nil
}

// IsComplete reports whether all subjects are in memory.
func IsComplete(t *Table) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.complete
}

// current returns a subject's sums, or known if only the image has it.
func (t *Table) current(name string, known sums) sums {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if s := t.subjects[name]; s != nil {
		return s.sums
	}
	if t.complete {
		return sums{}
	}
	return known
}
