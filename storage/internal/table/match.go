package table

import (
	"slices"
	"sync"

	"petiole/storage"
)

const (
	// matchBytes bounds each of a table's three caches of matches.
	matchBytes = 8 << 20
	// wordBytes is the size of a sequence, and at least that of a pointer.
	wordBytes = 8
)

// matchCache remembers which subjects a pattern selects, and which sequences come next for a
// filter. Subjects in memory and sequences only go stale towards too much, which their users sort
// out: they skip a subject without messages and a sequence that does not exist.
type matchCache struct {
	mu sync.Mutex

	// About the subjects in memory.
	listGen  uint64
	patterns cache[matched]
	sorted   sorted
	names    names

	// About the image. Its answers hold until a subject leaves memory.
	thaws  uint64
	stored cache[[]Subject]

	filters cache[*upcoming]
}

type matched struct {
	upto int // how much of the list has been searched
	subs []*subj
}

type upcoming struct {
	from, through uint64 // seqs is complete for [from, through]
	seqs          []uint64
	loaded        *softRun // messages of some of them, read ahead
}

// selected returns the subjects of list, which is of generation gen, that pattern selects.
func (c *matchCache) selected(pattern string, list []*subj, gen uint64) []*subj {
	if pattern == "" || pattern == ">" {
		return list
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if gen < c.listGen { // the caller is late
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
	// A stream in memory has any number of subjects, and may have each in a few entries.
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

// byPrefix advances e by the sorted names, if few begin as the pattern does.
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

// byEnding advances e by the ends of the names, if the pattern's last token is literal.
func (c *matchCache) byEnding(e *matched, pattern string, list []*subj) {
	token, literal := lastToken(pattern)
	if !literal || len(list)-e.upto < worthNames || len(c.names.ends) < len(list) && !c.names.extend(list) {
		return
	}
	c.names.ending(token, e.upto, len(list), func(i int) { e.subs = appendMatching(e.subs, pattern, list[i:i+1]) })
	e.upto = len(list)
}

// follow drops what refers to older generations of the list. The caller holds c.mu.
func (c *matchCache) follow(gen uint64) {
	if gen > c.listGen {
		c.listGen, c.patterns, c.sorted, c.names = gen, cache[matched]{}, sorted{}, names{}
	}
}

// forget lets go of subjects that have left memory. The table's list is of generation gen now.
func (c *matchCache) forget(gen uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.follow(gen)
	c.stored = cache[[]Subject]{}
}

// selectsFew reports whether it is known which subjects a pattern selects, and that they
// are fewer than the messages that lastNear looks at.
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

// inImage returns what a search of the image for pattern found at the table's count of thaws.
func (c *matchCache) inImage(pattern string, thaws uint64) ([]Subject, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	subs, ok := c.stored.get(pattern)
	return subs, ok && c.thaws == thaws
}

func (c *matchCache) setInImage(pattern string, thaws uint64, subs []Subject, size int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if thaws > c.thaws {
		c.thaws, c.stored = thaws, cache[[]Subject]{}
	}
	if thaws == c.thaws {
		c.stored.put(pattern, subs, size, matchBytes)
	}
}

// ahead returns the sequences known to come from seq on, the messages of them
// that have been loaded, and up to where that is all.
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

// setLoaded keeps loaded messages of what ahead has returned.
func (c *matchCache) setLoaded(key string, loaded *run) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if u, _ := c.filters.get(key); u != nil {
		u.loaded.clear()
		u.loaded = newSoftRun(loaded)
	}
}

// setAhead keeps the sequences that a filter selects in [from, through]. The fuller the cache is,
// the fewer it keeps, so that more filters fit.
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

// matchLocked returns the subjects that a pattern selects, for the writer who holds the lock. It
// takes them into memory, and all others with them if the pattern has a wildcard.
func (t *Table) matchLocked(pattern string) ([]*subj, error) {
	if storage.HasWildcard(pattern) {
		if err := t.allLocked(); err != nil {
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
