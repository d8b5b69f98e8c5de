package broker

import (
	"fmt"
	"slices"
	"sync"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
)

// This file tells leaves which subjects have receivers in their account.
//
// Watchers with the same filter share one table. The filters are kept in a subject index, so a new
// subscription costs time only for the filters that it overlaps.
//
// Locks are taken in this order: interestWatches.deriveMu, an account's index, Server.interestMu.
// All accounts share interestMu, because a subscription in one account can create interest in
// another through a stream import.

// Interest is a subject that has subscribers, together with their queue group if they are in one.
type Interest struct {
	Subject, Queue string
	// Standby is set for the interest of MQTT sessions, which lasts while they are away. A connected session
	// has an interest without it too. See [Leaf.SubscribeInterest].
	Standby bool `json:",omitempty"`
	// Access is the [guard.Access.ShortKey] of what the subscribers' permissions leave of Subject. If it is
	// empty, they may want every message.
	Access string `json:",omitempty"`
}

// Watch reports the interest that overlaps filter, other than the leaf's own. It calls fn for the
// present interest before it returns, and then for each change, before any later message is routed.
//
// Clients, handlers, other leaves, nodes and clusters count. Streams, mappings and imported services
// are interest without a group. A stream import counts while the importing account has a receiver.
// It has that receiver's queue group, unless it renames subjects.
// A subject is reported as it was subscribed to, so it may be wider than filter. A filter that
// begins with a wildcard skips subjects that begin with "$" or "_".
//
// fn runs with locks of the broker held. It must not block or call the broker. For the same reason,
// no caller of the broker may hold a lock that fn takes. No call of fn follows cancel or
// [Leaf.Close].
func (l *Leaf) Watch(filter string, fn func(in Interest, present bool)) (cancel func(), err error) {
	return l.watch(filterKey{filter: filter}, fn)
}

// WatchAccess is [Leaf.Watch], but tells subscribers apart by [Interest.Access].
func (l *Leaf) WatchAccess(filter string, fn func(in Interest, present bool)) (cancel func(), err error) {
	return l.watch(filterKey{filter: filter, access: true}, fn)
}

func (l *Leaf) watch(key filterKey, fn func(Interest, bool)) (cancel func(), err error) {
	filter := key.filter
	if !subject.Valid(filter) {
		return nil, fmt.Errorf("watch %q: %w", filter, subject.ErrInvalid)
	}
	l.acc.ensureInterestWatches()
	l.acc.deriveInterest()
	w := &interestWatcher{leaf: l, fn: fn}
	if !l.acc.addWatcher(key, w) {
		return nil, fmt.Errorf("watch %q: %w", filter, ErrLeafClosed)
	}
	return func() {
		l.acc.srv.interestMu.Lock()
		defer l.acc.srv.interestMu.Unlock()
		w.remove()
		l.watchers = without(l.watchers, w)
	}, nil
}

func (l *Leaf) cancelWatches() {
	l.acc.srv.interestMu.Lock()
	defer l.acc.srv.interestMu.Unlock()
	for _, w := range l.watchers {
		w.remove()
	}
	l.watchers = nil
}

func without(list []*interestWatcher, w *interestWatcher) []*interestWatcher {
	if i := slices.Index(list, w); i >= 0 {
		return slices.Delete(list, i, i+1)
	}
	return list
}

// interestWatches holds the watches on the subscriptions of one account; see [Leaf.Watch].
type interestWatches struct {
	// Guarded by Server.interestMu.
	index   subject.Filters[*interestTable]
	tables  map[filterKey]*interestTable
	derived map[receiverInterest]int // reference counts of the subjects that have interest because of a mapping or a stream import

	deriveMu sync.Mutex
	set      *accountSettings // the account settings whose mappings are counted in the field derived
	imports  map[*importRoute]*importWatch
}

// filterKey identifies an interestTable.
type filterKey struct {
	filter string
	// imported restricts the table to the receivers of messages that came through a stream import.
	// Mappings and further imports do not apply to such messages, so they do not count as interest.
	imported bool
	// counted is set for the table of [Leaf.WatchAll].
	counted bool
	// access is set if the table keeps [Interest.Access].
	access bool
}

// interestTable holds the subscribed subjects that overlap one subject filter, for all watchers of
// that filter. Server.interestMu guards it.
type interestTable struct {
	filterKey
	of       *interestWatches
	holders  map[Interest][]holder
	watchers []*interestWatcher
}

// subscriber says whose interest a subscription is. The zero value stands for all receivers that are not leaves.
type subscriber struct {
	leaf    *Leaf // a leaf of this node
	farLeaf bool  // any leaf of another node of the cluster
}

// holder counts how many subscriptions one subscriber has to one subject and queue group.
type holder struct {
	subscriber
	n int
}

// interestWatcher is one registered callback that is told when a subject in an interestTable gains
// or loses its subscribers.
type interestWatcher struct {
	table *interestTable // the table that it watches; nil once interestWatcher.remove has been called
	leaf  *Leaf          // the watching leaf, which is not told of its own subscriptions; nil if a stream import watches
	fn    func(in Interest, present bool)
	count func(in Interest, delta int) // replaces fn if the table is counted
}

// audience says which watchers are told that a subject has subscribers. If it has any, all watchers
// are told, except a leaf that is itself the only subscriber.
type audience struct {
	exists bool
	except *Leaf // set if this leaf is the only subscriber
}

func audienceOf(holders []holder) audience {
	if len(holders) == 1 {
		return audience{true, holders[0].leaf}
	}
	return audience{exists: len(holders) > 0}
}

func (a audience) includes(w *interestWatcher) bool {
	return a.exists && (a.except == nil || a.except != w.leaf)
}

// receiverInterest is the subject and queue group that one receiver in the account's index listens
// to.
type receiverInterest struct {
	Interest
	subscriber
	indirect bool // the interest comes from a mapping or an import, not from a subscription
	renamed  bool // that import renames subjects, so the interest may be wider than its subscribers'
}

// interestOf returns the subject and queue group that the receiver d listens to. ok is false if d
// does not count as interest for watchers.
func interestOf(d destination) (in receiverInterest, ok bool) {
	if setTerm(d) == setRetainedTerm { // it only observes, so no link must bring it messages
		return in, false
	}
	var at *place
	switch d := d.(type) {
	case *clientSub:
		at = &d.place
	case *Subscription:
		if d.yields {
			return in, false
		}
		at = &d.place
	case *PeerSubscription:
		at, in.farLeaf = &d.place, d.gateway == nil && !IsLeaderGroup(d.group) && (d.term == LinkTerm || d.term == setStandbyTerm)
	case *LeafSubscription:
		at, in.leaf = &d.place, d.leaf
	case *responseName:
		at, in.indirect = &d.place, true
	case *importRoute:
		if !d.Service { // a stream import counts only while the importer has a receiver; importWatch tracks that
			return in, false
		}
		at, in.indirect = &d.place, true
	default:
		return in, false
	}
	in.Interest = Interest{at.subject, QueueName(at.queue), isStandby(d), at.access.Load().announced()}
	return in, true
}

// add changes by delta the number of receivers of a subject that overlaps the table's filter. It
// notifies each watcher from whose point of view the subject gains its first receiver or loses its
// last.
func (t *interestTable) add(in receiverInterest, delta int) {
	if t.imported && in.indirect || !t.imported && !t.counted && guard.Internal(in.Subject) && subject.LeadingWildcard(t.filter) {
		return
	}
	if in.renamed && !t.counted { // a link would send a group's message to an edge whose members do not want it
		in.Queue = ""
	}
	if !t.access {
		in.Access = ""
	}
	holders := t.holders[in.Interest]
	before := audienceOf(holders)
	i := slices.IndexFunc(holders, func(h holder) bool { return h.subscriber == in.subscriber })
	if i < 0 {
		i, holders = len(holders), append(holders, holder{subscriber: in.subscriber})
	}
	holders[i].n += delta
	if holders[i].n == 0 {
		holders = slices.Delete(holders, i, i+1)
	}
	if len(holders) == 0 {
		delete(t.holders, in.Interest)
	} else {
		t.holders[in.Interest] = holders
	}
	if t.counted {
		for _, w := range t.watchers {
			if w.leaf.learns(in.Subject, in.subscriber) {
				w.count(in.Interest, delta)
			}
		}
	} else if after := audienceOf(holders); after != before {
		for _, w := range t.watchers {
			if sees := after.includes(w); sees != before.includes(w) {
				w.fn(in.Interest, sees)
			}
		}
	}
}

// add reports that receivers of a subject were added or removed. It passes
// that to every interestTable whose filter overlaps the subject. The caller holds
// Server.interestMu.
func (ws *interestWatches) add(in receiverInterest, delta int) {
	ws.index.Overlapping(in.Subject, func(tables []*interestTable) {
		for _, t := range tables {
			t.add(in, delta)
		}
	})
}

// membersChanged reports that a subject has delta more receivers. The caller has locked the index.
func (a *Account) membersChanged(p subject.Place[destination], delta int) {
	a.announce(p, accessOf(p.V), delta)
}

// announce is membersChanged for receivers with the access x.
func (a *Account) announce(p subject.Place[destination], x *access, delta int) {
	if a.srv.interest != nil {
		a.reportInterest(p, x, delta)
	}
	if ws := a.interestWatches.Load(); ws != nil {
		if in, ok := interestOf(p.V); ok {
			in.Access = x.announced()
			a.srv.interestMu.Lock()
			defer a.srv.interestMu.Unlock()
			ws.add(in, delta)
		}
	}
}

func (a *Account) ensureInterestWatches() *interestWatches {
	if a.interestWatches.Load() == nil {
		a.interestWatches.CompareAndSwap(nil, &interestWatches{
			index:  new(subject.Index[*interestTable]),
			tables: map[filterKey]*interestTable{}, derived: map[receiverInterest]int{}, imports: map[*importRoute]*importWatch{},
		})
	}
	return a.interestWatches.Load()
}

// addWatcher adds w to the interestTable for the filter, and reports to w the matching subjects
// that already have subscribers. It reports false if the leaf of w is closed.
func (a *Account) addWatcher(key filterKey, w *interestWatcher) (ok bool) {
	ws, mu := a.ensureInterestWatches(), &a.srv.interestMu
	mu.Lock()
	if t := ws.tables[key]; t != nil {
		defer mu.Unlock()
		return t.join(w)
	}
	mu.Unlock()
	// The index stays locked until the table is complete, so that no change is missed or counted twice.
	a.index.Overlapping(key.filter, func(present []destination) {
		mu.Lock()
		defer mu.Unlock()
		t := ws.tables[key]
		if t == nil {
			t = ws.newTable(key, present)
		}
		ok = t.join(w)
		t.dropIfUnused()
	})
	return ok
}

func (ws *interestWatches) newTable(key filterKey, present []destination) *interestTable {
	t := &interestTable{filterKey: key, of: ws, holders: map[Interest][]holder{}}
	for _, d := range present {
		if in, ok := interestOf(d); ok {
			t.add(in, weightOf(d))
		}
	}
	for in, n := range ws.derived {
		if subject.Overlaps(in.Subject, key.filter) {
			t.add(in, n)
		}
	}
	ws.tables[key] = t
	_ = ws.index.Insert(key.filter, "", t) // cannot fail: the filter has been validated
	return t
}

func (t *interestTable) join(w *interestWatcher) bool {
	if l := w.leaf; l != nil {
		if l.closed.Load() {
			return false
		}
		l.watchers = append(l.watchers, w)
	}
	w.table, t.watchers = t, append(t.watchers, w)
	for in, holders := range t.holders {
		if t.counted {
			w.countHolders(in, holders)
		} else if audienceOf(holders).includes(w) {
			w.fn(in, true)
		}
	}
	return true
}

// countHolders reports the present receivers of an interest to the watcher of a counted table.
func (w *interestWatcher) countHolders(in Interest, holders []holder) {
	n := 0
	for _, h := range holders {
		if w.leaf.learns(in.Subject, h.subscriber) {
			n += h.n
		}
	}
	if n > 0 {
		w.count(in, n)
	}
}

// remove ends the watch. The caller holds Server.interestMu. Further calls do nothing.
func (w *interestWatcher) remove() {
	if t := w.table; t != nil {
		w.table, t.watchers = nil, without(t.watchers, w)
		t.dropIfUnused()
	}
}

func (t *interestTable) dropIfUnused() {
	if len(t.watchers) == 0 {
		delete(t.of.tables, t.filterKey)
		t.of.index.Remove(t.filter, "", t)
	}
}

// derive adjusts the reference count of a subject that has interest because of a mapping or a
// stream import. The caller holds Server.interestMu.
func (ws *interestWatches) derive(in receiverInterest, delta int) {
	in.indirect = true
	ws.derived[in] += delta
	if ws.derived[in] == 0 {
		delete(ws.derived, in)
	}
	ws.add(in, delta)
}

// importWatch watches the subscriptions of an account that imports a stream, and reports them as
// interest in the exporting account.
type importWatch struct {
	interestWatcher
	route *importRoute
	into  *interestWatches // the watches of the exporting account, to which the interest is reported
}

// changed is called when a subject gains or loses its subscribers in the importing account. If the
// import renames subjects, that subject is not mapped back to the exporting account's name for it.
// Instead, all subjects of the import count as having a subscriber.
func (w *importWatch) changed(in Interest, present bool) {
	x, subj, delta := w.route, w.route.subject, -1
	if x.renames() {
		in.Access = ""
	} else {
		subj = subject.Intersect(in.Subject, subj)
	}
	if present {
		delta = 1
	}
	w.into.derive(receiverInterest{Interest: Interest{subj, in.Queue, in.Standby, in.Access}, renamed: x.renames()}, delta)
}

// deriveInterest updates the account's interest watches after its mappings or import routes have
// changed. It adds the new interest before it removes the old, so a subject that is in both never
// appears to lose its subscribers.
func (a *Account) deriveInterest() {
	ws, mu := a.interestWatches.Load(), &a.srv.interestMu
	if ws == nil {
		return
	}
	ws.deriveMu.Lock()
	defer ws.deriveMu.Unlock()
	current := map[*importRoute]bool{}
	if routes := a.outRoutes.Load(); routes != nil {
		for _, x := range *routes {
			current[x] = true
			if !x.Service && ws.imports[x] == nil {
				w := &importWatch{route: x, into: ws}
				w.fn, ws.imports[x] = w.changed, w
				x.into.addWatcher(filterKey{filter: x.route.Target(), imported: true, access: true}, &w.interestWatcher)
			}
		}
	}
	mu.Lock()
	defer mu.Unlock()
	if set := a.set.Load(); set != ws.set {
		for _, subj := range set.maps.Sources() {
			ws.derive(receiverInterest{Subject: subj}, 1)
		}
		if ws.set != nil {
			for _, subj := range ws.set.maps.Sources() {
				ws.derive(receiverInterest{Subject: subj}, -1)
			}
		}
		ws.set = set
	}
	for x, w := range ws.imports {
		if !current[x] {
			for in := range w.table.holders {
				w.changed(in, false)
			}
			w.remove()
			delete(ws.imports, x)
		}
	}
}
