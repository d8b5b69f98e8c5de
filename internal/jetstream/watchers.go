package jetstream

import (
	"slices"
	"sync"

	"petiole/storage"
)

// watchers holds the callbacks for changes to the set of streams.
type watchers struct {
	onChange callbacks

	mu       sync.Mutex
	lastID   int
	onDelete map[storage.GroupID]map[int]func()
}

func newWatchers() *watchers {
	return &watchers{onDelete: map[storage.GroupID]map[int]func(){}}
}

func (w *watchers) watchChanges(fn func()) (cancel func()) { return w.onChange.add(fn) }

// changed calls the registered callbacks after a stream was added or removed, or has changed its
// subjects.
func (w *watchers) changed() { w.onChange.call() }

func (w *watchers) watchDelete(g storage.GroupID, fn func()) (cancel func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lastID++
	id := w.lastID
	if w.onDelete[g] == nil {
		w.onDelete[g] = map[int]func(){}
	}
	w.onDelete[g][id] = fn
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.onDelete[g], id)
		if len(w.onDelete[g]) == 0 {
			delete(w.onDelete, g)
		}
	}
}

// deleted calls the callbacks that were registered for the deletion of a stream. Each callback runs
// once.
func (w *watchers) deleted(g storage.GroupID) {
	w.mu.Lock()
	fns := w.onDelete[g]
	delete(w.onDelete, g)
	w.mu.Unlock()
	for _, fn := range fns {
		fn()
	}
}

// callbacks is a set of functions. The zero value is empty.
type callbacks struct {
	mu  sync.Mutex
	fns []*func()
}

func (c *callbacks) add(fn func()) (cancel func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.fns = append(c.fns, &fn)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.fns = slices.DeleteFunc(c.fns, func(p *func()) bool { return p == &fn })
	}
}

func (c *callbacks) call() {
	c.mu.Lock()
	fns := slices.Clone(c.fns)
	c.mu.Unlock()
	for _, fn := range fns {
		(*fn)()
	}
}
