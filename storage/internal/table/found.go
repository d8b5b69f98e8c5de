package table

// foundMax is how many subjects each half of a foundCache holds.
const foundMax = 4096

// foundCache holds the subjects that readers have last looked up in the image by name. They never
// change: the writer takes a copy into memory, and removes the entry. The table's lock guards it.
type foundCache struct{ young, old map[string]*subj }

func (c *foundCache) get(name string) *subj {
	if s := c.young[name]; s != nil {
		return s
	}
	return c.old[name]
}

func (c *foundCache) put(s *subj) {
	if c.young == nil || len(c.young) >= foundMax {
		c.young, c.old = make(map[string]*subj), c.young
	}
	c.young[s.name] = s
}

func (c *foundCache) remove(name string) {
	delete(c.young, name)
	delete(c.old, name)
}
