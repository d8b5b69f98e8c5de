package subject

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"
)

// ErrInvalid says that a subject is not well-formed.
var ErrInvalid = errors.New("invalid subject")

// Index finds the subscriptions that match a literal subject. V is the owner's type for a
// subscription, typically a pointer. An Index is safe for concurrent use, and lookups run in
// parallel. The zero value is an empty Index.
//
// Subjects form a trie of tokens, in which "*" and ">" are children like the literal tokens. A
// lookup follows at most two branches per token, so its cost does not depend on the subscriptions
// that do not match.
type Index[V comparable] struct {
	// Changed, if set before first use, is called for each subscription that is added (1) or
	// removed (-1). The calls are in order, with the Index locked.
	Changed func(p Place[V], delta int)
	// Private, if set before first use, reports whether a literal subject is hidden from
	// subscriptions that begin with a wildcard. The last token must not affect the result, because
	// a [Cache] shares lookups between subjects that differ only there.
	Private func(subject string) bool

	mu            sync.RWMutex
	root          level[V]
	n             int
	skipsInternal func(V) bool // see SkipInternal

	// Counters of changes to the index, by which caches detect stale results. gens has one counter
	// for each slot that a subject's first token can hash to. wild counts changes of subjects whose
	// first token is a wildcard.
	gens [genSlots]atomic.Uint64
	wild atomic.Uint64
}

// genSlots is the number of slots that first tokens are hashed into. A change invalidates only the
// cached results of its own slot. So the inboxes of clients that come and go do not disturb the
// caches of other publishers.
const genSlots = 64

// slot hashes the subject's first token, which must be literal, to an index into Index.gens.
func slot[T Chars](subject T) uint32 {
	h := uint32(2166136261) // FNV-1a
	for i := 0; i < len(subject) && subject[i] != '.'; i++ {
		h = (h ^ uint32(subject[i])) * 16777619
	}
	return (h ^ h>>16) % genSlots
}

// generation returns a counter that changes whenever the matches may have changed for subjects
// whose first token hashes to slot. A cached result is valid as long as the counter equals the
// value read before its lookup.
func (x *Index[V]) generation(slot uint32) uint64 { return x.gens[slot].Load() + x.wild.Load() }

// changed increments the change counter for subject.
func (x *Index[V]) changed(subject string) {
	if tok, _, _ := next(subject); tok == "*" || tok == ">" {
		x.wild.Add(1)
	} else {
		x.gens[slot(subject)].Add(1)
	}
}

// level holds the child nodes at one position of the subject trie, one for each token.
type level[V comparable] struct {
	lit  literals[V]
	star *node[V] // the child for the wildcard "*"
	tail *node[V] // the child for the wildcard ">"
}

// node is a node of the subject trie. It holds the subscriptions whose subject ends at this node.
type node[V comparable] struct {
	next   *level[V]
	plain  []V
	queues []Group[V]
	at     positions[V] // the index of each subscription in plain; nil while that list is short
}

// Group is a queue group. One of its Members gets each message.
type Group[V comparable] struct {
	Name    string
	Members []V
	at      positions[V] // the index of each member in Members; always nil in a Result
}

// positions maps the elements of a long list to their indexes, so that removing many elements is
// not quadratic. If an element occurs several times in the list, the map has at most one of its
// indexes. The map is nil for a short list.
type positions[V comparable] map[V]int

// longList is the length from which a list gets a positions map.
const longList = 256

// Result is the outcome of a lookup. A lookup into a Result reuses its memory.
type Result[V comparable] struct {
	Plain  []V        // subscriptions without queue group
	Queues []Group[V] // one per queue group with a matching member

	// exact is set if the lookup compared the subject's last token with a literal token of a
	// subscription. If it is not set, the result also holds for subjects that differ only in the
	// last token.
	exact bool
}

// Empty reports whether nothing matched.
func (r *Result[V]) Empty() bool { return len(r.Plain) == 0 && len(r.Queues) == 0 }

// reset empties r, but keeps its memory and that of its groups.
func (r *Result[V]) reset() {
	clear(r.Plain)
	r.Plain = r.Plain[:0]
	for i := range r.Queues {
		clear(r.Queues[i].Members)
	}
	r.Queues, r.exact = r.Queues[:0], false
}

// collect appends the subscriptions of n to r. With a nil r it only reports whether n has any.
func collect[V comparable](r *Result[V], n *node[V]) (enough bool) {
	if r == nil {
		return n.hasSubs()
	}
	r.Plain = append(r.Plain, n.plain...)
next:
	for i := range n.queues {
		g := &n.queues[i]
		for j := range r.Queues {
			if r.Queues[j].Name == g.Name {
				r.Queues[j].Members = append(r.Queues[j].Members, g.Members...)
				continue next
			}
		}
		if k := len(r.Queues); k < cap(r.Queues) {
			r.Queues = r.Queues[:k+1]
			r.Queues[k].Name = g.Name
			r.Queues[k].Members = append(r.Queues[k].Members[:0], g.Members...)
		} else {
			r.Queues = append(r.Queues, Group[V]{Name: g.Name, Members: slices.Clone(g.Members)})
		}
	}
	return false
}

// Len returns the number of subscriptions.
func (x *Index[V]) Len() int {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.n
}

// Insert adds v under subject, which may have wildcards, in queue group queue
// (empty: none). The strings are copied.
func (x *Index[V]) Insert(subject, queue string, v V) error {
	if !Valid(subject) {
		return fmt.Errorf("subscribe to %q: %w", subject, ErrInvalid)
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.insert(subject, queue, v)
	return nil
}

// insert is Insert of a valid subject. The lock is held.
func (x *Index[V]) insert(subject, queue string, v V) {
	n := x.root.node(subject)
	if queue == "" {
		n.plain = n.at.add(n.plain, v)
	} else {
		i := slices.IndexFunc(n.queues, func(g Group[V]) bool { return g.Name == queue })
		if i < 0 {
			i = len(n.queues)
			n.queues = append(n.queues, Group[V]{Name: string([]byte(queue))})
		}
		n.queues[i].Members = n.queues[i].at.add(n.queues[i].Members, v)
	}
	x.n++
	x.changed(subject)
	if x.Changed != nil {
		x.Changed(Place[V]{subject, queue, v}, 1)
	}
}

// node returns the node of subject, and creates it if necessary.
func (l *level[V]) node(subject string) *node[V] {
	for {
		tok, rest, more := next(subject)
		var n *node[V]
		switch tok {
		case "*":
			if l.star == nil {
				l.star = new(node[V])
			}
			n = l.star
		case ">":
			if l.tail == nil {
				l.tail = new(node[V])
			}
			n = l.tail
		default:
			n = l.lit.get(tok)
			if n == nil {
				n = new(node[V])
				l.lit.put(string([]byte(tok)), n)
			}
		}
		if !more {
			return n
		}
		if n.next == nil {
			n.next = new(level[V])
		}
		l, subject = n.next, rest
	}
}

// Remove removes v from subject and queue, and reports whether it was there.
func (x *Index[V]) Remove(subject, queue string, v V) bool {
	if !Valid(subject) {
		return false
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.removeLocked(subject, queue, v)
}

func (x *Index[V]) removeLocked(subject, queue string, v V) bool {
	if !x.root.remove(subject, queue, v) {
		return false
	}
	x.n--
	x.changed(subject)
	if x.Changed != nil {
		x.Changed(Place[V]{subject, queue, v}, -1)
	}
	return true
}

// Locked calls fn with the Index locked as for a change, and so in order with the calls of Changed.
func (x *Index[V]) Locked(fn func()) {
	x.mu.Lock()
	defer x.mu.Unlock()
	fn()
}

// Place is a subscription with its position in an index. Subject must be valid.
type Place[V comparable] struct {
	Subject, Queue string
	V              V
}

// Exchange atomically removes the subscriptions in its first argument and adds those in its second.
// A lookup sees either the old or the new subscriptions.
func (x *Index[V]) Exchange(out, in []Place[V]) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, p := range in { // add before removing, so that the Changed callback never sees a moment without interest
		x.insert(p.Subject, p.Queue, p.V)
	}
	for _, p := range out {
		x.removeLocked(p.Subject, p.Queue, p.V)
	}
}

// remove removes v and prunes empty nodes. It must not recurse, because a subject may have millions
// of tokens.
func (l *level[V]) remove(subject, queue string, v V) bool {
	// While descending, track the topmost node that exists only for this subject, so that its whole
	// branch can be pruned. The variable cut is that node's token, the variable at is the level
	// that contains the node, and owner is the parent node that holds that level.
	var above, owner *node[V]
	var at *level[V]
	var cut string
	for {
		tok, rest, more := next(subject)
		n := l.child(tok)
		if n == nil {
			return false
		}
		if above == nil || above.hasSubs() || !l.single() {
			owner, at, cut = above, l, tok
		}
		if more {
			if n.next == nil {
				return false
			}
			above, l, subject = n, n.next, rest
			continue
		}
		if !n.remove(queue, v) {
			return false
		}
		if n.next == nil && !n.hasSubs() {
			at.drop(cut)
			if owner != nil && at.empty() {
				owner.next = nil
			}
		}
		return true
	}
}

// child returns the node of a token of a subscription; nil if there is none.
func (l *level[V]) child(tok string) *node[V] {
	switch tok {
	case "*":
		return l.star
	case ">":
		return l.tail
	}
	return l.lit.get(tok)
}

// drop removes a child.
func (l *level[V]) drop(tok string) {
	switch tok {
	case "*":
		l.star = nil
	case ">":
		l.tail = nil
	default:
		l.lit.drop(tok)
	}
}

// single reports whether l has one child.
func (l *level[V]) single() bool {
	n := l.lit.len()
	if l.star != nil {
		n++
	}
	if l.tail != nil {
		n++
	}
	return n == 1
}

func (l *level[V]) empty() bool { return l.lit.len() == 0 && l.star == nil && l.tail == nil }

func (n *node[V]) remove(queue string, v V) (found bool) {
	if queue == "" {
		n.plain, found = n.at.remove(n.plain, v)
		return found
	}
	gi := slices.IndexFunc(n.queues, func(g Group[V]) bool { return g.Name == queue })
	if gi < 0 {
		return false
	}
	g := &n.queues[gi]
	g.Members, found = g.at.remove(g.Members, v)
	if len(g.Members) == 0 {
		n.queues = slices.Delete(n.queues, gi, gi+1)
	}
	return found
}

// add appends v to s, the list that p indexes.
func (p positions[V]) add(s []V, v V) []V {
	if p != nil {
		p[v] = len(s)
	}
	return append(s, v)
}

// remove removes v from s, the list that p indexes, and reports whether it was there.
func (p *positions[V]) remove(s []V, v V) ([]V, bool) {
	if len(s) < longList {
		*p = nil
	} else if *p == nil {
		*p = make(positions[V], len(s))
		for i, o := range s {
			(*p)[o] = i
		}
	}
	i, ok := (*p)[v]
	if !ok {
		i = slices.Index(s, v)
		if i < 0 {
			return s, false
		}
	}
	if *p != nil {
		if last := len(s) - 1; i != last {
			(*p)[s[last]] = i
		}
		delete(*p, v)
	}
	return cut(s, i), true
}

// cut removes s[i] without keeping the order. It shrinks a slice that is mostly unused.
func cut[V any](s []V, i int) []V {
	last := len(s) - 1
	s[i] = s[last]
	clear(s[last:])
	s = s[:last]
	if cap(s) > 64 && len(s) < cap(s)/4 {
		return append(make([]V, 0, cap(s)/2), s...)
	}
	return s
}

// Match stores the subscriptions that match the literal subject in r.
func (x *Index[V]) Match(subject string, r *Result[V]) {
	r.reset()
	x.mu.RLock()
	x.match(subject, r)
	x.mu.RUnlock()
}

// match is [level.match] for the whole index. The caller holds x.mu.
func (x *Index[V]) match(subject string, r *Result[V]) (found bool) {
	switch {
	case x.Private != nil && x.Private(subject):
		literalsOnly := level[V]{lit: x.root.lit}
		return literalsOnly.match(subject, r)
	case x.skipsInternal == nil || !Internal(subject):
		return x.root.match(subject, r)
	case r == nil:
		r = new(Result[V])
	}
	x.root.match(subject, r)
	r.Plain = slices.DeleteFunc(r.Plain, x.skipsInternal)
	return !r.Empty()
}

// SkipInternal hides [Internal] subjects from the subscriptions for which skips returns true. Call it before
// you add the first of them. They must have no queue group.
func (x *Index[V]) SkipInternal(skips func(V) bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.skipsInternal = skips
}

// MatchBytes is [Index.Match] for bytes; subject is not kept.
func (x *Index[V]) MatchBytes(subject []byte, r *Result[V]) {
	x.Match(unsafe.String(unsafe.SliceData(subject), len(subject)), r)
}

// branch is a subtree that remains to be searched, with the rest of the subject.
type branch[V comparable] struct {
	l    *level[V]
	rest string
}

// match adds the subscriptions that match the subject to r. With a nil r it only reports whether
// there are any.
func (l *level[V]) match(subject string, r *Result[V]) (found bool) {
	var few [4]branch[V]
	later := few[:0]
	for {
		if l.tail != nil && collect(r, l.tail) {
			return true
		}
		tok, rest, more := next(subject)
		lit := l.lit.get(tok)
		if !more {
			if r != nil && l.lit.len() > 0 {
				r.exact = true
			}
			if l.star != nil && collect(r, l.star) || lit != nil && collect(r, lit) {
				return true
			}
		} else {
			if lit != nil && lit.next != nil {
				later = append(later, branch[V]{lit.next, rest})
			}
			if l.star != nil && l.star.next != nil {
				l, subject = l.star.next, rest
				continue
			}
		}
		last := len(later) - 1
		if last < 0 {
			return false
		}
		l, subject = later[last].l, later[last].rest
		later = later[:last]
	}
}

// Exact counts the subscriptions with exactly this subject and queue group (empty for none). A
// wildcard in subject stands for itself.
func (x *Index[V]) Exact(subject, queue string) int {
	x.mu.RLock()
	defer x.mu.RUnlock()
	for l := &x.root; ; {
		tok, rest, more := next(subject)
		n := l.lit.get(tok)
		switch tok {
		case "*":
			n = l.star
		case ">":
			n = l.tail
		}
		switch {
		case n == nil, more && n.next == nil:
			return 0
		case more:
			l, subject = n.next, rest
		case queue == "":
			return len(n.plain)
		default:
			if i := slices.IndexFunc(n.queues, func(g Group[V]) bool { return g.Name == queue }); i >= 0 {
				return len(n.queues[i].Members)
			}
			return 0
		}
	}
}

// Any reports whether anything matches the literal subject.
func (x *Index[V]) Any(subject string) bool {
	x.mu.RLock()
	defer x.mu.RUnlock()
	return x.match(subject, nil)
}

func (n *node[V]) hasSubs() bool { return len(n.plain) > 0 || len(n.queues) > 0 }
