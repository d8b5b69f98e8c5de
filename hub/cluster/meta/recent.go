package meta

import (
	"cmp"
	"maps"

	"petiole/internal/base/treap"
)

const remembered = 2048

// recent is an immutable map that forgets its oldest entries. It keeps at least as many entries as
// the constant named remembered says, and at most twice as many. Its values must not be zero.
type recent[V comparable] struct {
	newer, older *treap.Map[V]
	count        int // the number of entries in the tree newer
}

func (r recent[V]) get(key string) V { return cmp.Or(r.newer.Get(key), r.older.Get(key)) }

func (r recent[V]) with(key string, v V) recent[V] {
	if r.count >= remembered {
		r = recent[V]{older: r.newer}
	}
	if r.newer.Get(key) == *new(V) {
		r.count++
	}
	r.newer = r.newer.With(key, v)
	return r
}

func (r recent[V]) generations() [2]map[string]V {
	return [2]map[string]V{maps.Collect(r.newer.All("")), maps.Collect(r.older.All(""))}
}

func recentOf[V comparable](g [2]map[string]V) recent[V] {
	return recent[V]{treap.Of(g[0]), treap.Of(g[1]), len(g[0])}
}
