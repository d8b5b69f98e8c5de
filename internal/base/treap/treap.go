// Package treap has an immutable sorted map, for states that are read without a lock and change in small steps.
package treap

import (
	"hash/maphash"
	"iter"
	"strings"
)

// Map is an immutable sorted map. A change copies one path, so it costs O(log n). The nil Map is empty.
type Map[V any] struct {
	key         string
	value       V
	priority    uint64
	left, right *Map[V]
}

// priorities seeds the hash that determines the shape of the trees. It may differ between nodes,
// because callers cannot observe the shape.
var priorities = maphash.MakeSeed()

// Of returns a Map with the entries of m.
func Of[V any](m map[string]V) (t *Map[V]) {
	for key, v := range m {
		t = t.With(key, v)
	}
	return t
}

// Get returns the key's value, or the zero value.
func (t *Map[V]) Get(key string) V {
	v, _ := t.Lookup(key)
	return v
}

// Lookup returns the key's value, and whether the map has the key.
func (t *Map[V]) Lookup(key string) (v V, ok bool) {
	for t != nil {
		switch c := strings.Compare(key, t.key); {
		case c < 0:
			t = t.left
		case c > 0:
			t = t.right
		default:
			return t.value, true
		}
	}
	return v, false
}

// With returns a map in which key has the value v. Its root is always a new node.
func (t *Map[V]) With(key string, v V) *Map[V] {
	if t == nil {
		return &Map[V]{key: key, value: v, priority: maphash.String(priorities, key)}
	}
	c := *t
	switch {
	case key < t.key:
		c.left = t.left.With(key, v)
		if up := c.left; up.priority > c.priority {
			c.left, up.right = up.right, &c
			return up
		}
	case key > t.key:
		c.right = t.right.With(key, v)
		if up := c.right; up.priority > c.priority {
			c.right, up.left = up.left, &c
			return up
		}
	default:
		c.value = v
	}
	return &c
}

// Without returns a map that lacks the key.
func (t *Map[V]) Without(key string) *Map[V] {
	if t == nil {
		return nil
	}
	c := *t
	switch {
	case key < t.key:
		c.left = t.left.Without(key)
	case key > t.key:
		c.right = t.right.Without(key)
	default:
		return merge(t.left, t.right)
	}
	return &c
}

// merge joins two trees. All keys of a are below those of b.
func merge[V any](a, b *Map[V]) *Map[V] {
	switch {
	case a == nil:
		return b
	case b == nil:
		return a
	case a.priority > b.priority:
		c := *a
		c.right = merge(a.right, b)
		return &c
	}
	c := *b
	c.left = merge(a, b.left)
	return &c
}

// All yields the entries whose keys have the prefix, in order.
func (t *Map[V]) All(prefix string) iter.Seq2[string, V] {
	return func(yield func(string, V) bool) { t.walk(prefix, yield) }
}

// Values is like All, but yields only the values.
func (t *Map[V]) Values(prefix string) iter.Seq[V] {
	return func(yield func(V) bool) { t.walk(prefix, func(_ string, v V) bool { return yield(v) }) }
}

func (t *Map[V]) walk(prefix string, yield func(string, V) bool) bool {
	switch {
	case t == nil:
		return true
	case strings.HasPrefix(t.key, prefix):
		return t.left.walk(prefix, yield) && yield(t.key, t.value) && t.right.walk(prefix, yield)
	case t.key < prefix:
		return t.right.walk(prefix, yield)
	}
	return t.left.walk(prefix, yield)
}

// Changed returns the keys that only one of two maps has, or whose values are not equal. It skips what the maps share.
// So if one was made from the other, each change between them costs O(log n).
func Changed[V any](a, b *Map[V], equal func(V, V) bool) (keys []string) {
	var compare func(a, b *Map[V])
	compare = func(a, b *Map[V]) {
		switch {
		case a == b:
		case a != nil && b != nil && a.key == b.key:
			compare(a.left, b.left)
			if !equal(a.value, b.value) {
				keys = append(keys, a.key)
			}
			compare(a.right, b.right)
		case b == nil || a != nil && a.priority > b.priority: // if b had this key, it would be its root
			keys = append(keys, a.key)
			compare(merge(a.left, a.right), b)
		default:
			keys = append(keys, b.key)
			compare(a, merge(b.left, b.right))
		}
	}
	compare(a, b)
	return keys
}
