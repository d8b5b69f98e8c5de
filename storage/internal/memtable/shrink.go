package memtable

import (
	"hash/maphash"
	"math/bits"
)

// A stream with very many subjects does not keep them all in memory. After a checkpoint, every
// subject that has not changed again is up to date on disk, so it can be evicted. The subjects that
// this checkpoint wrote stay in memory anyway, because they are likely to be in use.
//
// Most lookups that miss in memory are for new subjects. A Bloom filter of the stored names avoids
// a disk lookup for most of them.

// keepSubjects is the eviction threshold: a stream with at most this many subjects keeps them all
// in memory.
const keepSubjects = 1 << 15

// survivors collects the subjects that stay in memory when shrink evicts the others.
type survivors struct {
	subjects map[string]*subj
	list     []*subj
	listGen  uint64       // the value of Table.listGen when collecting began
	from     *set         // the table's set of unsaved changes when collecting began
	done     int          // how many of the changed subjects in the field from have been collected
	names    *bloomFilter // replaces the table's Bloom filter, unless nil
}

func (v *survivors) add(subs []*subj) {
	for _, s := range subs {
		if !s.dropped && v.subjects[s.name] == nil {
			v.subjects[s.name] = s
			v.list = append(v.list, s)
		}
	}
}

// shrink evicts subjects from memory after a checkpoint. The parameter written holds the changes
// that the checkpoint saved. shrink collects the subjects to keep without holding the lock, which
// is safe because subject lists are append-only and names never change.
func (t *Table) shrink(written *set) {
	if !t.loading.TryLock() {
		return // loadAll is running, and eviction would undo its work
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
	if needsFilter { // build the Bloom filter once; later checkpoints add their own subjects
		v.names = new(bloomFilter)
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

// mayShrink reports whether there are too many subjects in memory and the disk store is up to date
// for the unchanged ones. The caller holds the lock.
func (t *Table) mayShrink() bool {
	purged := t.active.purged || t.frozen != nil && t.frozen.purged
	return len(t.subjects) > t.keep && t.broken == nil && t.damage == nil && !purged
}

// collectChanged adds to v the subjects that changed since its last call, so that they are not
// evicted. It reports whether there were many.
func (t *Table) collectChanged(v *survivors) bool {
	const many = 1024
	t.mu.RLock()
	rest := v.from.dirty[v.done:]
	t.mu.RUnlock()
	v.add(rest)
	v.done += len(rest)
	return len(rest) >= many
}

// keepOnly adds the most recently changed subjects to v, and evicts all subjects that are not in v.
// It does nothing if a purge or a repair has run since v was created.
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
	t.evictions++
	t.complete = false
}

// drop forgets a subject without messages. The caller holds the lock.
func (t *Table) drop(s *subj) {
	delete(t.subjects, s.name)
	s.dropped = true
}

// sparse reports whether at least half of the entries in t.list are subjects that no longer exist.
// The caller holds the lock.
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

// prune rebuilds t.list after a checkpoint if many of its subjects no longer exist. It copies
// without the lock.
func (t *Table) prune() {
	t.mu.RLock()
	list, gen, n, sparse := t.list, t.listGen, len(t.subjects), t.sparse()
	t.mu.RUnlock()
	if sparse {
		t.replaceList(list, withoutDropped(list, n), gen)
	}
}

// replaceList replaces the table's subject list with kept, a filtered copy of list. It does nothing
// if Table.listGen no longer equals gen, which means that the list has been replaced meanwhile.
func (t *Table) replaceList(list, kept []*subj, gen uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.listGen == gen {
		kept = append(kept, t.list[len(list):]...)
		t.list = kept
		t.listGen++
	}
}

// mayHave reports whether the disk store may hold a subject that is not in memory.
func (t *Table) mayHave(name string) bool { return t.names == nil || t.names.has(name) }

// bloomFilter is a scalable Bloom filter of names, with about 1 % false positives. Each part is
// twice as large as the one before. Beyond two million names it stops growing and its error rate
// rises, which costs disk lookups instead of memory.
type bloomFilter struct {
	parts []bloomPart
	left  int // number of names that the filter's last part can still take
}

// bloomPart is a blocked Bloom filter: each lookup touches a single CPU cache line.
type bloomPart [][8]uint64

const (
	filterFirst   = 1 << 17 // capacity of the Bloom filter's first part, in names
	filterParts   = 4       // maximum number of parts, 3 MiB in total
	filterPerLine = 40      // names per cache line of 512 bits
	filterBits    = 6       // bits set per name
)

var filterSeed = maphash.MakeSeed()

// line returns the cache line for a name's hash, and the seed that selects its bits.
func (p bloomPart) line(hash uint64) (*[8]uint64, uint64) {
	hi, lo := bits.Mul64(hash, uint64(len(p)))
	return &p[hi], lo
}

func (f *bloomFilter) add(name string) {
	if f.has(name) {
		return
	}
	if f.left == 0 && len(f.parts) < filterParts {
		n := filterFirst << len(f.parts)
		f.parts = append(f.parts, make(bloomPart, n/filterPerLine))
		f.left = n
	}
	f.left--
	l, at := f.parts[len(f.parts)-1].line(maphash.String(filterSeed, name))
	for range filterBits {
		at *= 0x9e3779b97f4a7c15
		l[at>>61] |= 1 << (at >> 55 & 63)
	}
}

func (f *bloomFilter) has(name string) bool {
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
