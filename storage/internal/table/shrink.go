package table

import (
	"hash/maphash"
	"math/bits"
)

// Of very many subjects not all stay in memory. After a checkpoint the image has them
// as they are, but for those that have changed since; of the others only those that the
// checkpoint has brought are kept, as what is in use is among them.
//
// Most subjects that are looked up and not in memory are new. So that the image need
// not be asked for each of them, a filter knows which names it may have.

// keepSubjects is up to how many subjects all of them stay.
const keepSubjects = 1 << 15

// survivors collects the subjects that stay in memory.
type survivors struct {
	subjects map[string]*subj
	list     []*subj
	listGen  uint64  // of the table when collecting began
	from     *set    // the set that was active then
	done     int     // how many of its changed subjects are collected
	names    *filter // replaces the table's, unless nil
}

func (v *survivors) add(subs []*subj) {
	for _, s := range subs {
		if !s.dropped && v.subjects[s.name] == nil {
			v.subjects[s.name] = s
			v.list = append(v.list, s)
		}
	}
}

// shrink drops subjects from memory after the checkpoint of written. It collects the
// survivors without the lock: lists of subjects are append-only, and names never change.
func (t *Table) shrink(written *set) {
	if !t.loading.TryLock() {
		return // a purge takes them all in
	}
	defer t.loading.Unlock()
	t.mu.RLock()
	v := survivors{listGen: t.listGen, from: t.active}
	ok, n := t.mayShrink(), len(t.active.dirty)
	list, needsFilter := t.list, t.complete && t.names == nil
	t.mu.RUnlock()
	if !ok {
		return
	}
	if needsFilter { // later subjects join it with their checkpoint
		v.names = new(filter)
		for _, s := range list {
			v.names.add(s.name)
		}
	}
	v.subjects, v.list = make(map[string]*subj, n), make([]*subj, 0, n)
	if n+len(written.dirty) <= t.keep {
		v.add(written.dirty)
	}
	for t.collectChanged(&v) {
	}
	t.keepOnly(&v)
}

// mayShrink reports whether there are too many subjects, and the image has the
// unchanged ones as they are. The caller holds the lock.
func (t *Table) mayShrink() bool {
	purged := t.active.purged || t.frozen != nil && t.frozen.purged
	return len(t.subjects) > t.keep && t.broken == nil && t.damage == nil && !purged
}

// collectChanged collects the subjects that changed since its last call. It reports whether
// they were many.
func (t *Table) collectChanged(v *survivors) bool {
	const many = 1024
	t.mu.RLock()
	rest := v.from.dirty[v.done:]
	t.mu.RUnlock()
	v.add(rest)
	v.done += len(rest)
	return len(rest) >= many
}

// keepOnly collects the remaining survivors and drops all other subjects. It does nothing
// if a purge or a repair came in between.
func (t *Table) keepOnly(v *survivors) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.listGen != v.listGen || !t.mayShrink() {
		return
	}
	if v.names != nil {
		t.names = v.names
	}
	for _, s := range []*set{t.active, t.frozen} {
		if s == v.from {
			v.add(s.dirty[v.done:])
		} else if s != nil {
			v.add(s.dirty)
		}
	}
	t.absent = sums{msgs: t.msgs, bytes: t.bytes}
	for _, s := range v.list {
		t.absent.msgs -= s.msgs
		t.absent.bytes -= s.bytes
	}
	t.subjects, t.list = v.subjects, v.list
	t.listGen++
	t.matches.forget(t.listGen)
	t.thaws++
	t.complete = false
}

// drop forgets a subject without messages. The caller holds the lock.
func (t *Table) drop(s *subj) {
	delete(t.subjects, s.name)
	s.dropped = true
}

// sparse reports whether most subjects of the list are dropped. The caller holds the lock.
func (t *Table) sparse() bool { return len(t.list) >= 64 && len(t.list)/2 >= len(t.subjects) }

// withoutDropped copies the n subjects of list that are not dropped.
func withoutDropped(list []*subj, n int) []*subj {
	kept := make([]*subj, 0, n+n/4)
	for _, s := range list {
		if !s.dropped {
			kept = append(kept, s)
		}
	}
	return kept
}

// prune rebuilds a sparse list after a checkpoint. It copies without the lock.
func (t *Table) prune() {
	t.mu.RLock()
	list, gen, n, sparse := t.list, t.listGen, len(t.subjects), t.sparse()
	t.mu.RUnlock()
	if sparse {
		t.replaceList(list, withoutDropped(list, n), gen)
	}
}

// replaceList puts kept in the place of list, which was the table's list in generation gen.
func (t *Table) replaceList(list, kept []*subj, gen uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.listGen == gen {
		kept = append(kept, t.list[len(list):]...)
		t.list = kept
		t.listGen++
	}
}

// mayHave reports whether the image may have a subject that is not in memory.
func (t *Table) mayHave(name string) bool { return t.names == nil || t.names.has(name) }

// filter knows names that have been added, and says of one in a hundred others that it
// does, too. It has parts, each twice as large as the one before. Beyond two million names
// it stops growing and errs more often, which costs lookups in the image instead of memory.
type filter struct {
	parts []filterPart
	left  int // names that the last part still takes
}

// filterPart is a Bloom filter that looks at a single line of the processor's cache.
type filterPart [][8]uint64

const (
	filterFirst   = 1 << 17 // names in the first part
	filterParts   = 4       // at most: 3 MiB
	filterPerLine = 40      // names in a line of 512 bits
	filterBits    = 6       // that a name sets
)

var filterSeed = maphash.MakeSeed()

// line returns the line of a name, and where its bits begin to be told.
func (p filterPart) line(hash uint64) (*[8]uint64, uint64) {
	hi, lo := bits.Mul64(hash, uint64(len(p)))
	return &p[hi], lo
}

func (f *filter) add(name string) {
	if f.has(name) {
		return
	}
	if f.left == 0 && len(f.parts) < filterParts {
		n := filterFirst << len(f.parts)
		f.parts = append(f.parts, make(filterPart, n/filterPerLine))
		f.left = n
	}
	f.left--
	l, at := f.parts[len(f.parts)-1].line(maphash.String(filterSeed, name))
	for range filterBits {
		at *= 0x9e3779b97f4a7c15
		l[at>>61] |= 1 << (at >> 55 & 63)
	}
}

func (f *filter) has(name string) bool {
	hash := maphash.String(filterSeed, name)
next:
	for _, p := range f.parts {
		l, at := p.line(hash)
		for range filterBits {
			at *= 0x9e3779b97f4a7c15
			if l[at>>61]&(1<<(at>>55&63)) == 0 {
				continue next
			}
		}
		return true
	}
	return false
}
