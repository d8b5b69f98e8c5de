package sender

import (
	"maps"
	"sync"
	"time"
)

// pool keeps each value while connections use it, and for a minute afterwards. By then a bucket is
// full and a usage is empty, so a new one is the same.
type pool[K comparable, V any] struct {
	mu      sync.Mutex
	entries map[K]*pooled[V]
	swept   time.Time
}

type pooled[V any] struct {
	value V
	users int
	left  time.Time
}

// acquire returns the value for key, and creates it if needed. Call release once.
func acquire[K comparable, V any](p *pool[K, V], key K, create func() V) (_ V, release func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.entries == nil {
		p.entries = map[K]*pooled[V]{}
	}
	if now := time.Now(); now.Sub(p.swept) > slotTime {
		p.swept = now
		maps.DeleteFunc(p.entries, func(_ K, e *pooled[V]) bool { return e.users == 0 && now.Sub(e.left) > time.Minute })
	}
	e := p.entries[key]
	if e == nil {
		e = &pooled[V]{value: create()}
		p.entries[key] = e
	}
	e.users++
	return e.value, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		e.users--
		e.left = time.Now()
	}
}

// fits reports whether the pool has key, or fewer entries than most.
func fits[K comparable, V any](p *pool[K, V], key K, most int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.entries) < most || p.entries[key] != nil
}

// snapshot returns the present values.
func snapshot[K comparable, V any](p *pool[K, V]) map[K]V {
	p.mu.Lock()
	defer p.mu.Unlock()
	values := make(map[K]V, len(p.entries))
	for key, e := range p.entries {
		values[key] = e.value
	}
	return values
}
