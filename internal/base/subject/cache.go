package subject

import (
	"bytes"
	"hash/maphash"
)

// Entry is the cached lookup of one literal subject.
type Entry[V comparable] struct {
	Result[V]
	// Note holds flags that the cache's owner computed for the subject when the entry was created;
	// see [NewCache].
	Note uint8

	key   string
	gen   uint64
	slot  uint32
	valid bool // Result has been filled in, and the field gen holds the index's change counter as of that lookup
}

// Cache caches lookups in an [Index]. It is not safe for concurrent use. After a change of the
// index that may affect an entry, the entry is looked up again into the same memory. Otherwise a
// lookup takes no lock.
//
// A subject gets its own entry at its second lookup. So subjects that are used once, such as reply
// subjects, neither allocate nor evict others. Two such subjects in a row share one lookup if they
// differ only in their last token, and only wildcards match that token.
type Cache[V comparable] struct {
	index *Index[V]
	note  func(subject []byte) uint8
	max   int
	seed  maphash.Seed
	byKey map[string]*Entry[V]
	last  *Entry[V] // the most recently used entry
	once  Entry[V]  // the shared entry for subjects that have no entry of their own
	stem  []byte    // the subject whose lookup the shared entry (the field once) holds, without its last token
	seen  []uint32  // hash table of the subjects that were looked up once, to detect a second lookup
}

const seenSlots = 512

// NewCache returns a cache of at most max entries over index. note, if not nil, is called once per
// entry, and its result is kept as [Entry.Note].
func NewCache[V comparable](index *Index[V], max int, note func(subject []byte) uint8) *Cache[V] {
	return &Cache[V]{index: index, note: note, max: max, seed: maphash.MakeSeed()}
}

// Lookup returns the current matches of the literal subject. The entry is valid until the next
// Lookup. If the note function given to [NewCache] returned 0 for the subject, the entry is empty
// and the index is not consulted. That is how the cache's owner keeps malformed subjects out.
func (c *Cache[V]) Lookup(subject []byte) *Entry[V] {
	e := c.last
	if e == nil || e.key != string(subject) {
		e = c.entry(subject)
	}
	if gen := c.index.generation(e.slot); !e.valid || e.gen != gen {
		e.gen, e.valid = gen, true
		if c.note != nil && e.Note == 0 {
			e.reset()
		} else {
			c.index.MatchBytes(subject, &e.Result)
		}
	}
	return e
}

// Renew returns a fresh lookup of subject if the index has changed since e was looked up, and
// otherwise nil. It does not modify e.
func (c *Cache[V]) Renew(subject []byte, e *Entry[V]) *Entry[V] {
	gen := c.index.generation(e.slot)
	if gen == e.gen {
		return nil
	}
	now := &Entry[V]{Note: e.Note, gen: gen, slot: e.slot, valid: true}
	c.index.MatchBytes(subject, &now.Result)
	return now
}

func (c *Cache[V]) entry(subject []byte) *Entry[V] {
	if e := c.byKey[string(subject)]; e != nil {
		c.last = e
		return e
	}
	h := maphash.Bytes(c.seed, subject)
	if c.seen == nil {
		c.seen = make([]uint32, seenSlots)
	}
	seen, tag := &c.seen[h%seenSlots], uint32(h>>32)|1
	if *seen != tag || len(subject) == 0 {
		*seen = tag
		return c.single(subject)
	}
	e := new(Entry[V])
	if len(c.byKey) >= c.max {
		// Map iteration order is random, so this evicts a random entry without bookkeeping. A
		// subject in use gets its entry back after two lookups.
		for k, v := range c.byKey {
			delete(c.byKey, k)
			e = v
			break
		}
	}
	if c.byKey == nil {
		c.byKey = make(map[string]*Entry[V])
	}
	e.key, e.valid, e.slot, e.Note = string(subject), false, slot(subject), 0
	if c.note != nil {
		e.Note = c.note(subject)
	}
	c.byKey[e.key] = e
	c.last = e
	return e
}

// single returns the shared entry, for a subject that has no entry of its own. The entry keeps the
// result of the previous such subject if the two differ only in a last token that did not affect
// the result.
func (c *Cache[V]) single(subject []byte) *Entry[V] {
	e := &c.once
	var note uint8
	if c.note != nil {
		note = c.note(subject)
	}
	stem := subject[:bytes.LastIndexByte(subject, '.')+1]
	if e.exact || note != e.Note || len(stem) == 0 || !bytes.Equal(stem, c.stem) {
		e.valid, e.slot, e.Note = false, slot(subject), note
		c.stem = append(c.stem[:0], stem...)
	}
	return e
}

// Forget drops all entries.
func (c *Cache[V]) Forget() {
	c.byKey, c.last, c.stem, c.once = nil, nil, nil, Entry[V]{}
	clear(c.seen)
}
