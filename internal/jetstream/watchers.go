package jetstream

import (
	"maps"
	"slices"
	"sync"

	"petiole/storage"
)

// watchers holds the callbacks for changes to the set of streams.
type watchers struct {
	mu       sync.Mutex
	lastID   int
	onChange map[int]func()
	onDelete map[storage.GroupID]map[int]func()
}

func newWatchers() *watchers {
	return &watchers{onChange: map[int]func(){}, onDelete: map[storage.GroupID]map[int]func(){}}
}

func (w *watchers) watchChanges(fn func()) (cancel func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lastID++
	id := w.lastID
	w.onChange[id] = fn
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.onChange, id)
	}
}

// changed reports that a stream came, went or changed its subjects.
func (w *watchers) changed() {
	w.mu.Lock()
	fns := slices.Collect(maps.Values(w.onChange))
	w.mu.Unlock()
	for _, fn := range fns {
		fn()
	}
}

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
		if delete(w.onDelete[g], id); len(w.onDelete[g]) == 0 {
			delete(w.onDelete, g)
		}
	}
}

// deleted reports that a stream was deleted. Each callback runs once.
func (w *watchers) deleted(g storage.GroupID) {
	w.mu.Lock()
	fns := w.onDelete[g]
	delete(w.onDelete, g)
	w.mu.Unlock()
	for _, fn := range fns {
		fn()
	}
}
