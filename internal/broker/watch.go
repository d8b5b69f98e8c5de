package broker

import (
	"slices"
	"sync"
	"sync/atomic"
)

// Who listens to exactly one subject: push consumers deliver only while somebody does.

// Listens reports whether a subscription or handler has exactly this subject, and this
// queue group (empty: none), here or in an account that imports it as a stream. One with
// wildcards has not.
func (a *Account) Listens(subject, queue string) bool {
	n := a.exact(subject, queue)
	for _, x := range a.streamsOf(subject) {
		if x.into.exact(x.lead(subject), queue) > 0 {
			return true
		}
		if x.subject == subject && queue == "" {
			n-- // nobody by itself
		}
	}
	return n > 0
}

// exact counts the subscriptions with exactly this subject and queue group, in all clusters.
// Claims count as one handler without a group.
func (a *Account) exact(subject, queue string) int {
	n := a.index.Exact(subject, queue)
	switch {
	case !a.Clustered():
	case queue != "":
		n += a.index.Exact(subject, remoteGroup+queue)
	case a.claimed(subject):
		n++
	}
	return n
}

// watch is one call of WatchListeners.
type watch struct {
	acc     *Account
	subject string
	queue   string
	fn      func(bool)
	gone    atomic.Bool

	mu   sync.Mutex // serialises fn
	last bool

	// known are the places where listeners count, in accounts that import the subject, too.
	knownMu sync.Mutex
	known   []listening
}

// listening is where somebody may listen.
type listening struct {
	acc     *Account
	subject string
}

// spread makes the watch known wherever listeners count by now. Where they did before it
// stays: whoever tells it something has it look again.
func (w *watch) spread() {
	w.knownMu.Lock()
	defer w.knownMu.Unlock()
	at := []listening{{w.acc, w.subject}}
	for _, x := range w.acc.streamsOf(w.subject) {
		at = append(at, listening{x.into, x.lead(w.subject)})
	}
	for _, l := range at {
		if w.gone.Load() || slices.Contains(w.known, l) {
			continue
		}
		w.known = append(w.known, l)
		l.acc.watchMu.Lock()
		l.acc.watched[l.subject] = append(l.acc.watched[l.subject], w)
		l.acc.watchMu.Unlock()
	}
}

// end makes the watch unknown.
func (w *watch) end() {
	w.knownMu.Lock()
	defer w.knownMu.Unlock()
	for _, l := range w.known {
		l.acc.unwatch(l.subject, w)
	}
	w.known = nil
}

// unwatch takes w from the watches of subj.
func (a *Account) unwatch(subj string, w *watch) {
	a.watchMu.Lock()
	defer a.watchMu.Unlock()
	list := a.watched[subj]
	kept := make([]*watch, 0, len(list))
	for _, o := range list {
		if o != w {
			kept = append(kept, o)
		}
	}
	if len(kept) == 0 {
		delete(a.watched, subj)
	} else {
		a.watched[subj] = kept
	}
}

// rearranged has the account's watches look again, after what it shares has changed.
func (a *Account) rearranged() {
	a.watchMu.RLock()
	var ws []*watch
	for _, list := range a.watched {
		ws = append(ws, list...)
	}
	a.watchMu.RUnlock()
	for _, w := range ws {
		w.spread()
	}
	if len(ws) > 0 {
		go a.tell(ws)
	}
}

// WatchListeners calls fn whenever [Account.Listens] of subject and queue group
// changes, from the time of the call on (ask Listens afterwards for the
// state at hand). Calls for one watch do not overlap and arrive in order, on
// the read loop of a client that (un)subscribed or a goroutine of their own,
// never on one that publishes or (un)registers handlers: the caller of
// WatchListeners, Handle, Publish and the like may hold locks that fn takes. fn
// must not block otherwise. cancel does not wait for a call that has begun or
// is just about to; fn may call cancel.
func (a *Account) WatchListeners(subject, queue string, fn func(has bool)) (cancel func()) {
	w := &watch{acc: a, subject: subject, queue: queue, fn: fn}
	// Locked before anyone knows it: whoever comes to tell it something must
	// not call fn, which may wait for the caller, before this is done.
	w.mu.Lock()
	w.spread()
	w.last = a.Listens(subject, queue)
	w.mu.Unlock()
	return func() {
		if !w.gone.Swap(true) {
			w.end()
		}
	}
}

// changed tells the watches of subj; with async another goroutine does.
func (a *Account) changed(subj string, async bool) {
	var few [4]*watch
	ws := few[:0]
	a.watchMu.RLock()
	ws = append(ws, a.watched[subj]...)
	a.watchMu.RUnlock()
	switch {
	case len(ws) == 0:
	case async:
		go a.tell(slices.Clone(ws))
	default:
		a.tell(ws)
	}
}

// tell calls the watches whose interest is not what they were told last. It
// looks at the state as it is, so it does not matter in which order the
// goroutines that changed it come here.
func (a *Account) tell(ws []*watch) {
	for _, w := range ws {
		w.mu.Lock()
		if has := w.acc.Listens(w.subject, w.queue); has != w.last && !w.gone.Load() {
			w.last = has
			w.fn(has)
		}
		w.mu.Unlock()
	}
}
