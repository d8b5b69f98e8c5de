package meta

import (
	"hash/maphash"
	"iter"
	"strings"
)

// tree is an immutable sorted map, a treap. A change copies one path, so that a new [State] costs
// O(log n). The nil tree is empty.
type tree[V any] struct {
	key         string
	value       V
	priority    uint64
	left, right *tree[V]
}

// priorities seeds the hash that determines the shape of the trees. It may differ between nodes,
// because callers cannot observe the shape.
var priorities = maphash.MakeSeed()

func treeOf[V any](m map[string]V) (t *tree[V]) {
	for key, v := range m {
		t = t.with(key, v)
	}
	return t
}

// get returns the key's value, or the zero value.
func (t *tree[V]) get(key string) (v V) {
	for t != nil {
		switch c := strings.Compare(key, t.key); {
		case c < 0:
			t = t.left
		case c > 0:
			t = t.right
		default:
			return t.value
		}
	}
	return v
}

// with returns a tree in which key has the value v. Its root is always a new node.
func (t *tree[V]) with(key string, v V) *tree[V] {
	if t == nil {
		return &tree[V]{key: key, value: v, priority: maphash.String(priorities, key)}
	}
	c := *t
	switch {
	case key < t.key:
		c.left = t.left.with(key, v)
		if up := c.left; up.priority > c.priority {
			c.left, up.right = up.right, &c
			return up
		}
	case key > t.key:
		c.right = t.right.with(key, v)
		if up := c.right; up.priority > c.priority {
			c.right, up.left = up.left, &c
			return up
		}
	default:
		c.value = v
	}
	return &c
}

func (t *tree[V]) without(key string) *tree[V] {
	if t == nil {
		return nil
	}
	c := *t
	switch {
	case key < t.key:
		c.left = t.left.without(key)
	case key > t.key:
		c.right = t.right.without(key)
	default:
		return merge(t.left, t.right)
	}
	return &c
}

// merge joins two trees. All keys of a are below those of b.
func merge[V any](a, b *tree[V]) *tree[V] {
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

// all yields the entries whose keys have the prefix, in order.
func (t *tree[V]) all(prefix string) iter.Seq2[string, V] {
	return func(yield func(string, V) bool) { t.walk(prefix, yield) }
}

// values is like all, but yields only the values.
func (t *tree[V]) values(prefix string) iter.Seq[V] {
	return func(yield func(V) bool) { t.walk(prefix, func(_ string, v V) bool { return yield(v) }) }
}

func (t *tree[V]) walk(prefix string, yield func(string, V) bool) bool {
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
