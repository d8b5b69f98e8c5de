package broker

import (
	"slices"
	"sync"
	"sync/atomic"
)

// This file reports when an exact subject gains or loses its subscribers. Push consumers need that,
// because they deliver only while their subject has a subscriber.

// Listens reports whether a subscription or handler has exactly this subject and queue group (empty
// for none). It also looks in accounts that import the subject as a stream. Wildcard subscriptions
// do not count.
func (a *Account) Listens(subject, queue string) bool {
	n := a.exact(subject, queue)
	for _, x := range a.streamRoutes(subject) {
		if x.into.exact(x.mapSubject(subject), queue) > 0 {
			return true
		}
		if x.subject == subject && queue == "" {
			n-- // the import route itself is not a listener
		}
	}
	return n > 0
}

// exact counts the subscriptions with exactly this subject and queue group, in all clusters.
// Competing subscriptions made with [Account.SubscribeLeader] count as one handler without a queue
// group. A [HandlerSet] does not count.
func (a *Account) exact(subject, queue string) int {
	n := a.index.Exact(subject, queue) - a.exactSets(subject, queue)
	switch {
	case queue != "":
		n += a.index.Exact(subject, leafGroup+queue) + a.index.Exact(subject, spareGroup+queue) + a.index.Exact(subject, remoteGroup+queue)
	case a.Clustered() && a.hasLeader(subject):
		n++
	}
	return n
}

// watch holds the state of one call of WatchListeners.
type watch struct {
	acc     *Account
	subject string
	queue   string
	fn      func(bool)
	gone    atomic.Bool

	mu   sync.Mutex // keeps calls of the callback fn from overlapping
	last bool

	// known lists where the watch is registered: in its own account, and in accounts that import
	// the subject.
	knownMu sync.Mutex
	known   []listening
}

// listening is an account and a subject in it. A watch is registered under such pairs.
type listening struct {
	acc     *Account
	subject string
}

// spread registers the watch in its own account, and in every account that imports its subject as a
// stream. Registrations for former imports stay. They are harmless, because a notification only
// triggers a new check.
func (w *watch) spread() {
	w.knownMu.Lock()
	defer w.knownMu.Unlock()
	at := []listening{{w.acc, w.subject}}
	for _, x := range w.acc.streamRoutes(w.subject) {
		at = append(at, listening{x.into, x.mapSubject(w.subject)})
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

// end removes all registrations of the watch.
func (w *watch) end() {
	w.knownMu.Lock()
	defer w.knownMu.Unlock()
	for _, l := range w.known {
		l.acc.unwatch(l.subject, w)
	}
	w.known = nil
}

// unwatch removes w from the watches of subj.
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

// refreshWatches rechecks the account's watches after its import routes have changed.
func (a *Account) refreshWatches() {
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
		go a.notifyWatches(ws)
	}
}

// WatchListeners calls fn whenever the result of [Account.Listens] for the subject and queue group
// changes. Call Listens afterwards for the initial state.
//
// Calls of fn are ordered and do not overlap. They run on the read loop of a client that subscribed
// or unsubscribed, or on a separate goroutine. They never run on a goroutine that publishes or
// registers handlers. So the caller of WatchListeners, Handle or Publish may hold locks that fn
// takes. Otherwise fn must not block.
//
// cancel does not wait for a call that is running or about to start. fn may call cancel.
func (a *Account) WatchListeners(subject, queue string, fn func(has bool)) (cancel func()) {
	w := &watch{acc: a, subject: subject, queue: queue, fn: fn}
	// Hold w.mu from before the registration until w.last is set. Otherwise a notification could
	// call fn now, and fn could block on a lock that the caller of WatchListeners holds.
	w.mu.Lock()
	w.spread()
	w.last = a.Listens(subject, queue)
	w.mu.Unlock()
	var marker *Subscription
	if isLinkReply(bytesOf(subject)) { // the link's node must ask the other end whether the subject has subscribers
		marker, _ = a.Handle(MarkerOf(subject), (*Msg).Decline) // ignore the error: it means an invalid subject, which cannot have subscribers
	}
	return func() {
		if !w.gone.Swap(true) {
			w.end()
			if marker != nil {
				marker.Close()
			}
		}
	}
}

// changed notifies the watches of subj that its subscribers may have changed. If async is true, it
// does so on a new goroutine.
func (a *Account) changed(subj string, async bool) {
	var few [4]*watch
	ws := few[:0]
	a.watchMu.RLock()
	ws = append(ws, a.watched[subj]...)
	a.watchMu.RUnlock()
	switch {
	case len(ws) == 0:
	case async:
		go a.notifyWatches(slices.Clone(ws))
	default:
		a.notifyWatches(ws)
	}
}

// notifyWatches calls the callback of each watch whose subject has gained or lost its subscribers
// since the watch's last call. It reads the current state, so the order of concurrent notifications
// does not matter.
func (a *Account) notifyWatches(ws []*watch) {
	for _, w := range ws {
		w.mu.Lock()
		if has := w.acc.Listens(w.subject, w.queue); has != w.last && !w.gone.Load() {
			w.last = has
			w.fn(has)
		}
		w.mu.Unlock()
	}
}
