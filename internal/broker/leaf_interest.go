package broker

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	"petiole/internal/subject"
)

// This file tells leaves which subjects have receivers in their account.
//
// Watchers with the same filter share one table. The filters form an index, so a new subscription
// costs time only for the filters that it overlaps. The order of locks is interestWatches.deriveMu,
// an account's index, Server.interestMu. That last one serves all accounts, because interest
// follows stream imports from one account into another.

// Interest is a subject that has receivers, with their queue group if they have one.
type Interest struct{ Subject, Queue string }

// Watch reports the interest that overlaps filter, other than the leaf's own. It calls fn for the
// present interest before it returns, and then for each change, before any later message is routed.
//
// Clients, handlers, other leaves, nodes and clusters count. Streams, mappings and imported services
// are interest without a group. A stream import counts while the importing account has a receiver.
// A subject is reported as it was subscribed to, so it may be wider than filter. A filter that
// begins with a wildcard skips subjects that begin with "$" or "_".
//
// fn runs with locks of the broker held. It must not block or call the broker. For the same reason,
// no caller of the broker may hold a lock that fn takes. No call of fn follows cancel or
// [Leaf.Close].
func (l *Leaf) Watch(filter string, fn func(in Interest, present bool)) (cancel func(), err error) {
	if !subject.Valid(filter) {
		return nil, fmt.Errorf("watch %q: %w", filter, subject.ErrInvalid)
	}
	l.acc.ensureInterestWatches()
	l.acc.deriveInterest()
	w := &interestWatcher{leaf: l, fn: fn}
	if !l.acc.addWatcher(filterKey{filter: filter}, w) {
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

// interestWatches holds the watches of one account.
type interestWatches struct {
	// Guarded by Server.interestMu.
	index   subject.Index[*interestTable]
	tables  map[filterKey]*interestTable
	derived map[Interest]int // counts the interest that mappings and stream imports stand for

	deriveMu sync.Mutex
	set      *accountSettings // the settings whose mappings are in derived
	imports  map[*importRoute]*importWatch
}

// filterKey identifies an interestTable.
type filterKey struct {
	filter string
	// imported selects the receivers of a message that came through a stream import. No mapping and
	// no further import applies to such a message.
	imported bool
}

// interestTable holds the interest that overlaps one filter. Server.interestMu guards it.
type interestTable struct {
	filterKey
	of       *interestWatches
	holders  map[Interest][]holder
	watchers []*interestWatcher
}

// holder counts the subscriptions of one leaf to an interest. All other receivers count as one
// holder with a nil leaf.
type holder struct {
	leaf *Leaf
	n    int
}

// interestWatcher is one watch of an interestTable.
type interestWatcher struct {
	table *interestTable // nil after remove
	leaf  *Leaf          // the leaf whose own interest is hidden; nil for a stream import
	fn    func(in Interest, present bool)
}

// audience describes the watchers that see an interest.
type audience struct {
	exists bool
	except *Leaf // the only holder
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

// receiverInterest is the interest of one destination.
type receiverInterest struct {
	Interest
	leaf     *Leaf // the leaf that subscribed, if any
	indirect bool  // a mapping or an import; see filterKey.imported
}

// interestOf returns the interest that a destination stands for, if any.
func interestOf(d destination) (in receiverInterest, ok bool) {
	var at *place
	switch d := d.(type) {
	case *clientSub:
		at = &d.place
	case *Subscription:
		at = &d.place
	case *PeerSubscription:
		at = &d.place
	case *LeafSubscription:
		at, in.leaf = &d.place, d.leaf
	case *importRoute:
		if !d.Service { // see importWatch
			return in, false
		}
		at, in.indirect = &d.place, true
	default:
		return in, false
	}
	in.Interest = Interest{at.subject, QueueName(at.queue)}
	return in, true
}

// add changes the count of an interest that overlaps the filter, and notifies the watchers for which
// it appears or disappears.
func (t *interestTable) add(in receiverInterest, delta int) {
	if t.imported && in.indirect || !t.imported && isReserved(in.Subject) && beginsWithWildcard(t.filter) {
		return
	}
	holders := t.holders[in.Interest]
	before := audienceOf(holders)
	i := slices.IndexFunc(holders, func(h holder) bool { return h.leaf == in.leaf })
	if i < 0 {
		i, holders = len(holders), append(holders, holder{leaf: in.leaf})
	}
	if holders[i].n += delta; holders[i].n == 0 {
		holders = slices.Delete(holders, i, i+1)
	}
	if len(holders) == 0 {
		delete(t.holders, in.Interest)
	} else {
		t.holders[in.Interest] = holders
	}
	if after := audienceOf(holders); after != before {
		for _, w := range t.watchers {
			if sees := after.includes(w); sees != before.includes(w) {
				w.fn(in.Interest, sees)
			}
		}
	}
}

func isReserved(subj string) bool { return subj[0] == '$' || subj[0] == '_' }

func beginsWithWildcard(filter string) bool {
	first, _, _ := strings.Cut(filter, ".")
	return first == "*" || first == ">"
}

// add passes a change to the tables that it overlaps. The caller holds Server.interestMu.
func (ws *interestWatches) add(in receiverInterest, delta int) {
	ws.index.Overlapping(in.Subject, func(tables []*interestTable) {
		for _, t := range tables {
			t.add(in, delta)
		}
	})
}

// indexChanged is called for each change of the account's index, with the index locked.
func (a *Account) indexChanged(p subject.Place[destination], delta int) {
	if a.srv.interest != nil {
		a.reportInterest(p, delta)
	}
	if ws := a.interestWatches.Load(); ws != nil {
		if in, ok := interestOf(p.V); ok {
			a.srv.interestMu.Lock()
			defer a.srv.interestMu.Unlock()
			ws.add(in, delta)
		}
	}
}

func (a *Account) ensureInterestWatches() *interestWatches {
	if a.interestWatches.Load() == nil {
		a.interestWatches.CompareAndSwap(nil, &interestWatches{
			tables: map[filterKey]*interestTable{}, derived: map[Interest]int{}, imports: map[*importRoute]*importWatch{},
		})
	}
	return a.interestWatches.Load()
}

// addWatcher adds w to the table of a filter, and reports the present interest to it. It reports
// false if the leaf of w is closed.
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
			t.add(in, 1)
		}
	}
	for in, n := range ws.derived {
		if subject.Overlaps(in.Subject, key.filter) {
			t.add(receiverInterest{Interest: in, indirect: true}, n)
		}
	}
	ws.tables[key] = t
	_ = ws.index.Insert(key.filter, "", t) // the filter is valid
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
		if audienceOf(holders).includes(w) {
			w.fn(in, true)
		}
	}
	return true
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

// derive changes the count of a subject that a mapping or a stream import makes interesting. The
// caller holds Server.interestMu.
func (ws *interestWatches) derive(subj string, delta int) {
	in := Interest{Subject: subj}
	if ws.derived[in] += delta; ws.derived[in] == 0 {
		delete(ws.derived, in)
	}
	ws.add(receiverInterest{Interest: in, indirect: true}, delta)
}

// importWatch turns the interest of an importing account into interest of the exporting one.
type importWatch struct {
	interestWatcher
	route *importRoute
	into  *interestWatches // the watches of the exporting account
}

// changed is the callback of the watch. If the import renames subjects, any receiver stands for all
// that it imports.
func (w *importWatch) changed(in Interest, present bool) {
	x, subj, delta := w.route, w.route.subject, -1
	if (x.To == "" || x.To == subj) && subject.Subset(in.Subject, subj) {
		subj = in.Subject
	}
	if present {
		delta = 1
	}
	w.into.derive(subj, delta)
}

// deriveInterest updates the watches of the account after its mappings or import routes have
// changed. It adds before it removes, so watchers see no gap.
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
			if current[x] = true; !x.Service && ws.imports[x] == nil {
				w := &importWatch{route: x, into: ws}
				w.fn, ws.imports[x] = w.changed, w
				x.into.addWatcher(filterKey{x.route.Target(), true}, &w.interestWatcher)
			}
		}
	}
	mu.Lock()
	defer mu.Unlock()
	if set := a.set.Load(); set != ws.set {
		for _, subj := range set.maps.Sources() {
			ws.derive(subj, 1)
		}
		if ws.set != nil {
			for _, subj := range ws.set.maps.Sources() {
				ws.derive(subj, -1)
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
