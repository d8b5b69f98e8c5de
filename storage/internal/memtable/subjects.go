package memtable

import (
	"errors"
	"runtime"

	"petiole/storage"
)

// A table whose disk store has many subjects does not load them all at the start. A subject that is
// not in memory is up to date on disk: every change first loads the subject, and it is evicted only
// after a checkpoint has saved the change. Table.evictions counts the evictions. Readers leave
// subjects on disk (select.go, lookupcache.go). Only a wildcard purge and the handling of damage
// need all subjects in memory.

// subjectsRead is the number of summaries read from the disk store at once.
const subjectsRead = 512

// subj converts a subject summary read from disk to the table's in-memory form.
func (v Subject) subj() subj {
	return subj{name: v.Name, id: v.ID, sums: sums{v.Msgs, v.Bytes, v.First, v.Last}}
}

// adopt adds to memory a subject that was only on disk.
func (t *Table) adopt(s subj) *subj {
	t.lookups.remove(s.name)
	t.absent.msgs -= s.msgs
	t.absent.bytes -= s.bytes
	t.subjects[s.name] = &s
	t.list = append(t.list, &s)
	return &s
}

// lookup returns the named subject, or nil, and loads it into memory. The caller holds the write
// lock.
func (t *Table) lookup(name string) (*subj, error) {
	if s := t.subjects[name]; s != nil || t.complete || !t.mayHave(name) {
		return s, nil
	}
	if s := t.lookups.get(name); s != nil {
		return t.adopt(*s), nil
	}
	v, ok, err := t.disk.Subject(name)
	if err != nil {
		t.markBrokenLocked(err)
		return nil, err
	}
	if !ok {
		return nil, nil
	}
	return t.adopt(v.subj()), nil
}

// find is like lookup, but for readers: it takes the lock itself, and does not add the subject to
// the table.
func (t *Table) find(name string) (*subj, error) {
	t.mu.RLock()
	s, known, evictions := t.subjects[name], t.complete || !t.mayHave(name), t.evictions
	if s == nil && !known {
		s = t.lookups.get(name)
	}
	t.mu.RUnlock()
	if s != nil || known {
		return s, nil
	}
	v, ok, err := t.disk.Subject(name)
	if err != nil {
		return nil, t.markBroken(err)
	}
	if !ok {
		return nil, nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	s = t.subjects[name]
	if s != nil || t.complete {
		return s, nil
	}
	s = new(v.subj())
	if t.evictions == evictions { // cache it only if nothing was evicted meanwhile; otherwise it may be outdated
		t.lookups.put(s)
	}
	return s, nil
}

// loadAll loads all subjects into memory. It takes the lock itself.
func (t *Table) loadAll() error {
	t.mu.RLock()
	done := t.complete
	t.mu.RUnlock()
	if done {
		return nil
	}
	t.loading.Lock() // holding this mutex keeps shrink from evicting subjects while they are loaded
	defer t.loading.Unlock()
	t.reserve()
	var subs []Subject // not preallocated, because most streams have few subjects
	for after := ""; ; {
		t.mu.RLock()
		done, evictions := t.complete, t.evictions
		t.mu.RUnlock()
		if done {
			return nil
		}
		var err error
		if subs, err = t.disk.SubjectsAfter(after, subjectsRead, subs[:0]); err != nil {
			return t.markBroken(err)
		}
		t.mu.Lock()
		if t.evictions == evictions && !t.complete {
			if err := t.adoptBatch(subs); err != nil {
				t.mu.Unlock()
				return err
			}
			if len(subs) > 0 {
				after = subs[len(subs)-1].Name
			}
		}
		t.mu.Unlock()
		runtime.Gosched() // let a waiting writer take the lock
	}
}

// reserve grows the capacity of t.list in advance, to hold all subjects. Growing the list while
// holding the lock would be slow when the garbage collector is running.
func (t *Table) reserve() {
	t.mu.RLock()
	list, gen, n := t.list, t.listGen, t.live
	t.mu.RUnlock()
	if n > max(cap(list), subjectsRead) {
		t.replaceList(list, append(make([]*subj, 0, n+n/8), list...), gen)
	}
}

// loadAllLocked is like loadAll, for the writer, which holds the lock.
func (t *Table) loadAllLocked() error {
	buf := make([]Subject, 0, subjectsRead)
	for after := ""; !t.complete; {
		subs, err := t.disk.SubjectsAfter(after, subjectsRead, buf[:0])
		if err != nil {
			t.markBrokenLocked(err)
			return err
		}
		if err := t.adoptBatch(subs); err != nil {
			return err
		}
		if len(subs) > 0 {
			after = subs[len(subs)-1].Name
		}
	}
	return nil
}

// adoptBatch adds to memory the subjects in subs that are not there yet. A batch shorter than
// subjectsRead is the last one, so the table then has all subjects in memory.
func (t *Table) adoptBatch(subs []Subject) error {
	for _, v := range subs {
		if t.subjects[v.Name] == nil {
			t.adopt(v.subj())
		}
	}
	if len(subs) == subjectsRead {
		return nil
	}
	if t.absent != (sums{}) {
		err := &storage.CorruptError{File: t.path, Reason: "the summaries of the subjects do not add up"}
		t.markBrokenLocked(err)
		return err
	}
	t.complete = true
	return nil
}

// markBrokenLocked records damage to the stored subject summaries. The damage must be recorded
// because not every method that finds it can return an error. The table then refuses changes until
// the disk store is repaired. The caller holds the lock.
func (t *Table) markBrokenLocked(err error) {
	if t.broken == nil && errors.Is(err, storage.ErrCorrupt) {
		t.broken = err
		t.reportDamage(err)
	}
}

// markBroken is like markBrokenLocked, but takes the lock itself and returns err.
func (t *Table) markBroken(err error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.markBrokenLocked(err)
	return err
}

// Break makes a restored table refuse changes, because its disk store is damaged. Broken returns
// the cause.
func Break(t *Table, err error) { _ = t.markBroken(err) }

// Broken returns the damage that makes the table refuse changes, or nil.
func Broken(t *Table) error {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.broken
}

// SetSubjectLimit replaces keepSubjects for t: subjects are evicted from memory only if there are
// more than n. It is for tests.
func SetSubjectLimit(t *Table, n int) { t.keep = n }

// InMemory returns how many subjects are in memory. It is for tests.
func InMemory(t *Table) int {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return len(t.subjects)
}

// writable returns an error if the table refuses changes. The caller holds the lock.
func (t *Table) writable() error {
	if t.closed {
		return storage.ErrClosed
	}
	return t.broken
}

// LoadSubjects loads all subjects of a restored table, and verifies that their counters add up to
// the store's totals.
func LoadSubjects(t *Table) error { return t.loadAll() }
