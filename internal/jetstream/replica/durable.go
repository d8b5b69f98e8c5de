package replica

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"petiole/storage"
)

// Durable tracks the latest state of a stream that would survive a power cut. That state lags
// behind the applied state only if the log syncs at intervals.
type Durable struct {
	state atomic.Pointer[storage.State]

	mu      sync.Mutex // guards pending and waiters, both oldest first
	pending []pendingState
	waiters []waiter

	watchMu  sync.Mutex // guards the fields below
	watchers map[int]watcher
	watchID  int
}

type pendingState struct {
	lsn   storage.LSN
	state storage.State
}

type waiter struct {
	lsn  storage.LSN
	done func()
}

type watcher struct {
	fn      func()
	applied bool // the callback is also called for changes that are not durable yet
}

// State returns the durable state.
func (d *Durable) State() storage.State { return *d.state.Load() }

// Set replaces the durable state and calls the watchers.
func (d *Durable) Set(st storage.State) {
	d.state.Store(&st)
	d.notify(true)
}

// After calls done once all commits applied so far are durable. It may call done immediately.
func (d *Durable) After(done func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.pending) == 0 {
		done()
		return
	}
	d.waiters = append(d.waiters, waiter{d.pending[len(d.pending)-1].lsn, done})
}

// advance is called when the log is synced through lsn. It makes the newest state up to lsn the
// durable one, and reports whether later states still wait for a sync.
func (d *Durable) advance(lsn storage.LSN) (more bool) {
	d.mu.Lock()
	var grown bool
	for len(d.pending) > 0 && d.pending[0].lsn <= lsn {
		st := d.pending[0].state
		d.state.Store(&st)
		d.pending = d.pending[1:]
		grown = true
	}
	for len(d.waiters) > 0 && d.waiters[0].lsn <= lsn {
		d.waiters[0].done()
		d.waiters = d.waiters[1:]
	}
	more = len(d.pending) > 0
	d.mu.Unlock()
	if grown {
		d.notify(true)
	}
	return more
}

func (d *Durable) notify(durable bool) {
	d.watchMu.Lock()
	defer d.watchMu.Unlock()
	for _, w := range d.watchers {
		if durable || w.applied {
			w.fn()
		}
	}
}

// Watch calls fn after each change of the durable state. fn must not block or call the stream.
func (d *Durable) Watch(fn func()) (cancel func()) { return d.watchAs(watcher{fn: fn}) }

// WatchApplied is like Watch, but also calls fn for applied changes that are not durable yet.
func (d *Durable) WatchApplied(fn func()) (cancel func()) {
	return d.watchAs(watcher{fn: fn, applied: true})
}

func (d *Durable) watchAs(w watcher) (cancel func()) {
	d.watchMu.Lock()
	defer d.watchMu.Unlock()
	if d.watchers == nil {
		d.watchers = map[int]watcher{}
	}
	d.watchID++
	id := d.watchID
	d.watchers[id] = w
	return func() {
		d.watchMu.Lock()
		defer d.watchMu.Unlock()
		delete(d.watchers, id)
	}
}

// SyncTracker advances the durable states of streams when the log syncs at intervals. The zero
// value is ready for use.
type SyncTracker struct {
	mu      sync.Mutex
	waiting map[*Durable]struct{}
}

// Applied registers st, which becomes d's durable state once lsn is synced.
func (t *SyncTracker) Applied(d *Durable, lsn storage.LSN, st storage.State) {
	d.mu.Lock()
	d.pending = append(d.pending, pendingState{lsn, st})
	d.mu.Unlock()
	t.add(d)
	d.notify(false)
}

func (t *SyncTracker) add(d *Durable) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.waiting == nil {
		t.waiting = map[*Durable]struct{}{}
	}
	t.waiting[d] = struct{}{}
}

// Synced reports that the log is synced through lsn, and updates the durable state of each stream
// accordingly.
func (t *SyncTracker) Synced(lsn storage.LSN) {
	for _, d := range t.take() {
		if d.advance(lsn) {
			t.add(d)
		}
	}
}

func (t *SyncTracker) take() []*Durable {
	t.mu.Lock()
	defer t.mu.Unlock()
	list := slices.Collect(maps.Keys(t.waiting))
	clear(t.waiting)
	return list
}
