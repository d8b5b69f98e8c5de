package memtable

import (
	"slices"
	"sync"

	"petiole/storage"
)

const (
	// matchBytes is the size limit, in bytes, of each of the three caches in a matchCache.
	matchBytes = 8 << 20
	// wordBytes is the size of a sequence number in bytes. A pointer is no larger, so size
	// estimates use it for both.
	wordBytes = 8
)

// matchCache caches the subjects that match a pattern, and the next sequences that match a filter.
// A cached list of sequences or of in-memory subjects never lacks a match, but may contain items
// that were removed since. So callers must skip subjects without messages and sequences that no
// longer exist.
type matchCache struct {
	mu sync.Mutex

	// Caches for the subjects in memory.
	listGen  uint64
	patterns cache[matched]
	sorted   sortedIndex
	names    nameBuffer

	// The following fields cache searches of the disk store. Their results stay valid until a
	// subject is evicted from memory.
	evictions uint64
	stored    cache[[]Subject]

	filters cache[*upcoming]
}

type matched struct {
	upto int // number of entries of the table's subject list that have been searched
	subs []*subj
}

type upcoming struct {
	from, through uint64 // seqs includes every matching sequence in [from, through]
	seqs          []uint64
	loaded        *softRun // prefetched messages for some of seqs
}

// selected returns the subjects in list that match pattern. gen is the list's generation, which
// changes whenever the table rebuilds the list.
func (c *matchCache) selected(pattern string, list []*subj, gen uint64) []*subj {
	if pattern == "" || pattern == ">" {
		return list
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if gen < c.listGen { // the caller's list is outdated
		return appendMatching(nil, pattern, list)
	}
	c.follow(gen)
	e, _ := c.patterns.get(pattern)
	if e.upto >= len(list) {
		return slices.Clip(e.subs)
	}
	c.byPrefix(&e, pattern, list)
	c.byEnding(&e, pattern, list)
	if e.upto < len(list) {
		e = matched{len(list), appendMatching(e.subs, pattern, list[e.upto:])}
	}
	// Let the cache limit grow with the subject list: a memory stream has any number of subjects,
	// and each may appear in a few cache entries.
	c.patterns.put(pattern, e, wordBytes*cap(e.subs), matchBytes/8+4*wordBytes*len(list))
	return slices.Clip(e.subs)
}

func appendMatching(dst []*subj, pattern string, subs []*subj) []*subj {
	for _, s := range subs {
		if storage.MatchSubject(pattern, s.name) {
			dst = append(dst, s)
		}
	}
	return dst
}

// byPrefix speeds up the search for a pattern that begins with literal tokens. If few subjects
// share that prefix, it finds the matches in the index sorted by name, and records them in e.
func (c *matchCache) byPrefix(e *matched, pattern string, list []*subj) {
	prefix := Prefix(pattern)
	if prefix == "" || len(list)-e.upto < minRun {
		return
	}
	c.sorted.extend(list)
	parts, n := c.sorted.under(prefix)
	if 4*n >= c.sorted.n-e.upto {
		return
	}
	*e = matched{upto: c.sorted.n}
	for _, part := range parts {
		e.subs = appendMatching(e.subs, pattern, part)
	}
}

// byEnding speeds up the search for a pattern whose last token is literal. It compares the ends of
// the names, and records the matches in e.
func (c *matchCache) byEnding(e *matched, pattern string, list []*subj) {
	token, literal := lastToken(pattern)
	if !literal || len(list)-e.upto < minNameScan || len(c.names.ends) < len(list) && !c.names.extend(list) {
		return
	}
	c.names.ending(token, e.upto, len(list), func(i int) { e.subs = appendMatching(e.subs, pattern, list[i:i+1]) })
	e.upto = len(list)
}

// follow empties the caches if they were built for a generation of the table's subject list older
// than gen. The caller holds c.mu.
func (c *matchCache) follow(gen uint64) {
	if gen > c.listGen {
		c.listGen, c.patterns, c.sorted, c.names = gen, cache[matched]{}, sortedIndex{}, nameBuffer{}
	}
}

// forget empties the caches that may refer to subjects evicted from memory. gen is the new
// generation of the table's subject list.
func (c *matchCache) forget(gen uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.follow(gen)
	c.stored = cache[[]Subject]{}
}

// selectsFew reports whether pattern is known to match fewer than nearMax subjects. Looking at
// those subjects is then cheaper than checking the newest messages with lastNear.
func (t *Table) selectsFew(pattern string) bool {
	t.mu.RLock()
	n, gen, complete := len(t.list), t.listGen, t.complete
	t.mu.RUnlock()
	if !complete || n < nearMax {
		return complete
	}
	c := &t.matches
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.patterns.get(pattern)
	return ok && c.listGen == gen && n-e.upto < nearMax && len(e.subs) < nearMax
}

// diskResult returns the cached result of searching the disk store for pattern. evictions is the
// table's current eviction count: the result is invalid if subjects have left memory since it was
// cached.
func (c *matchCache) diskResult(pattern string, evictions uint64) ([]Subject, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	subs, ok := c.stored.get(pattern)
	return subs, ok && c.evictions == evictions
}

func (c *matchCache) setDiskResult(pattern string, evictions uint64, subs []Subject, size int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if evictions > c.evictions {
		c.evictions, c.stored = evictions, cache[[]Subject]{}
	}
	if evictions == c.evictions {
		c.stored.put(pattern, subs, size, matchBytes)
	}
}

// ahead returns the cached sequences from seq on that match a filter, and any messages prefetched
// for them. key identifies the filter. The result is complete up to the returned sequence, through.
func (c *matchCache) ahead(key string, seq uint64) (seqs []uint64, loaded *run, through uint64, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	u, _ := c.filters.get(key)
	if u == nil || seq < u.from || seq > u.through {
		return nil, nil, 0, false
	}
	i, _ := slices.BinarySearch(u.seqs, seq)
	return u.seqs[i:], u.loaded.value(), u.through, true
}

// setLoaded caches messages that were prefetched for a filter's cached sequences. key identifies
// the filter.
func (c *matchCache) setLoaded(key string, loaded *run) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if u, _ := c.filters.get(key); u != nil {
		u.loaded.clear()
		u.loaded = newSoftRun(loaded)
	}
}

// setAhead caches the sequences in [from, through] that match a filter. key identifies the filter.
// The fuller the cache is, the fewer sequences it keeps for each filter, so that more filters fit.
func (c *matchCache) setAhead(key string, from, through uint64, seqs []uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old, _ := c.filters.get(key); old != nil {
		old.loaded.clear()
		c.filters.remove(key)
	}
	if most := max((matchBytes/2-c.filters.bytes)/wordBytes/16, lookAhead/2); len(seqs) > most {
		seqs, through = seqs[:most], seqs[most-1]
	}
	c.filters.put(key, &upcoming{from: from, through: through, seqs: slices.Clone(seqs)}, wordBytes*len(seqs), matchBytes)
}

// matchLocked returns the subjects that pattern selects, and loads them into memory. A wildcard
// loads all subjects. The caller is the writer and holds the lock.
func (t *Table) matchLocked(pattern string) ([]*subj, error) {
	if storage.HasWildcard(pattern) {
		if err := t.loadAllLocked(); err != nil {
			return nil, err
		}
		return t.matches.selected(pattern, t.list, t.listGen), nil
	}
	s, err := t.lookup(pattern)
	if s == nil || err != nil {
		return nil, err
	}
	return []*subj{s}, nil
}
