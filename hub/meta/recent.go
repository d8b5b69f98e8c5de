package meta

import (
	"cmp"
	"maps"
)

const remembered = 2048

// recent is an immutable map that forgets its oldest entries. It keeps at least as many entries as
// the constant named remembered says, and at most twice as many. Its values must not be zero.
type recent[V comparable] struct {
	newer, older *tree[V]
	count        int // the number of entries in the tree newer
}

func (r recent[V]) get(key string) V { return cmp.Or(r.newer.get(key), r.older.get(key)) }

func (r recent[V]) with(key string, v V) recent[V] {
	if r.count >= remembered {
		r = recent[V]{older: r.newer}
	}
	if r.newer.get(key) == *new(V) {
		r.count++
	}
	r.newer = r.newer.with(key, v)
	return r
}

func (r recent[V]) generations() [2]map[string]V {
	return [2]map[string]V{maps.Collect(r.newer.all("")), maps.Collect(r.older.all(""))}
}

func recentOf[V comparable](g [2]map[string]V) recent[V] {
	return recent[V]{treeOf(g[0]), treeOf(g[1]), len(g[0])}
}
