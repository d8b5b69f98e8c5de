package memtable

// lookupCacheMax is the most subjects in each of a lookupCache's two maps.
const lookupCacheMax = 4096

// lookupCache holds the subjects that readers recently looked up by name in the disk store. An
// entry never changes: before the table's writer changes a subject, it copies the subject into the
// table and removes the entry. The table's lock guards the cache.
type lookupCache struct{ young, old map[string]*subj }

func (c *lookupCache) get(name string) *subj {
	if s := c.young[name]; s != nil {
		return s
	}
	return c.old[name]
}

func (c *lookupCache) put(s *subj) {
	if c.young == nil || len(c.young) >= lookupCacheMax {
		c.young, c.old = make(map[string]*subj), c.young
	}
	c.young[s.name] = s
}

func (c *lookupCache) remove(name string) {
	delete(c.young, name)
	delete(c.old, name)
}
