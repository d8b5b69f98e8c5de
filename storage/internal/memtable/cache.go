package memtable

// entryCost is the memory overhead of a cache entry, in bytes, excluding key and contents.
const entryCost = 128

// cache is a map whose size is limited in bytes. It evicts entries at random, so its hit rate falls
// only gradually when the working set exceeds the limit. The zero value is an empty cache.
type cache[V any] struct {
	entries map[string]cached[V]
	bytes   int
}

type cached[V any] struct {
	value V
	bytes int
}

func (c *cache[V]) get(key string) (V, bool) {
	e, ok := c.entries[key]
	return e.value, ok
}

// put stores a value whose contents take size bytes, and evicts other entries to stay within limit.
func (c *cache[V]) put(key string, value V, size, limit int) {
	c.remove(key)
	size += len(key) + entryCost
	if c.bytes+size > limit {
		for other := range c.entries {
			c.remove(other)
			if c.bytes+size <= limit {
				break
			}
		}
	}
	if c.entries == nil {
		c.entries = make(map[string]cached[V])
	}
	c.entries[key] = cached[V]{value, size}
	c.bytes += size
}

func (c *cache[V]) remove(key string) {
	c.bytes -= c.entries[key].bytes
	delete(c.entries, key)
}
