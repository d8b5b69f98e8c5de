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

// Index finds the subscriptions that match a literal subject. V is what a
// subscription is to the owner, typically a pointer. An Index may be used
// concurrently; lookups do not exclude each other. The zero value is an empty
// Index ready for use.
//
// Subjects form a tree of tokens, with "*" and ">" beside the literal ones, so
// that a lookup visits at most two branches per token and the cost does not
// depend on the number of subscriptions that do not match.
type Index[V comparable] struct {
	// Changed, if it is set before the Index is used, is called for each subscription that
	// comes (1) or goes (-1), in this order, while the Index is locked.
	Changed func(p Place[V], delta int)

	mu   sync.RWMutex
	root level[V]
	n    int

	// Numbers of changes: of subjects by their first token, and of those whose
	// first token is a wildcard.
	gens [genSlots]atomic.Uint64
	wild atomic.Uint64
}

// genSlots is into how many parts subjects fall by their first token. A change
// makes only its own part's results old, so that clients that come and go with
// their inboxes do not concern those who publish measurements.
const genSlots = 64

// slot returns the part of a literal subject, or of one with wildcards behind
// its first token.
func slot[T Chars](subject T) uint32 {
	h := uint32(2166136261) // FNV-1a
	for i := 0; i < len(subject) && subject[i] != '.'; i++ {
		h = (h ^ uint32(subject[i])) * 16777619
	}
	return (h ^ h>>16) % genSlots
}

// generation changes with every change that can concern literal subjects of
// the part. A result is up to date for as long as the generation read before
// its lookup stays.
func (x *Index[V]) generation(slot uint32) uint64 { return x.gens[slot].Load() + x.wild.Load() }

// changed notes a change of subject.
func (x *Index[V]) changed(subject string) {
	if tok, _, _ := next(subject); tok == "*" || tok == ">" {
		x.wild.Add(1)
	} else {
		x.gens[slot(subject)].Add(1)
	}
}

// level holds the nodes for one token position.
type level[V comparable] struct {
	lit  literals[V]
	star *node[V] // "*"
	tail *node[V] // ">"
}

// node holds what is subscribed to the subject that ends here.
type node[V comparable] struct {
	next   *level[V]
	plain  []V
	queues []Group[V]
	at     places[V] // of plain
}

// Group is a queue group: one of Members is to get a message.
type Group[V comparable] struct {
	Name    string
	Members []V
	at      places[V] // of a node's Members; nil in a Result
}

// places tells where in a long list its elements are, so that a crowd that
// leaves at once does not look through the list for each of its members. Of an
// element that is there several times it may have one place or none. It is nil
// for a list that is not long.
type places[V comparable] map[V]int

// longList is from how many elements on a list has places.
const longList = 256

// Result is the outcome of a lookup. A lookup into a Result reuses its memory.
type Result[V comparable] struct {
	Plain  []V        // subscriptions without queue group
	Queues []Group[V] // one per queue group with a matching member

	// exact says that the lookup compared the subject's last token with a literal one. Otherwise
	// the result holds for any last token.
	exact bool
}

// Empty reports whether nothing matched.
func (r *Result[V]) Empty() bool { return len(r.Plain) == 0 && len(r.Queues) == 0 }

// reset empties r but keeps its memory, also that of the groups.
func (r *Result[V]) reset() {
	clear(r.Plain)
	r.Plain = r.Plain[:0]
	for i := range r.Queues {
		clear(r.Queues[i].Members)
	}
	r.Queues, r.exact = r.Queues[:0], false
}

// add takes what is subscribed at n. A nil r has enough when there is anything.
func (r *Result[V]) add(n *node[V]) (enough bool) {
	if r == nil {
		return n.here()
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

// node returns the node of subject, made if need be.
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
			if n = l.lit.get(tok); n == nil {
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

// Remove takes v under subject and queue out again and reports whether it was
// there.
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

// Place is where a subscription is in an index. Its subject has to be valid.
type Place[V comparable] struct {
	Subject, Queue string
	V              V
}

// Exchange takes some subscriptions out and adds others in one step: no lookup finds
// neither, or both.
func (x *Index[V]) Exchange(out, in []Place[V]) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, p := range in { // first, so that those whom Changed tells do not see a gap either
		x.insert(p.Subject, p.Queue, p.V)
	}
	for _, p := range out {
		x.removeLocked(p.Subject, p.Queue, p.V)
	}
}

// remove also prunes what has become empty. Subjects may have millions of tokens:
// nothing here may need a stack as deep as the tree.
func (l *level[V]) remove(subject, queue string, v V) bool {
	// The tree is cut at the highest place below which nothing is left: cut is the
	// token there, at its level, and owner the node that the level belongs to.
	var above, owner *node[V]
	var at *level[V]
	var cut string
	for {
		tok, rest, more := next(subject)
		n := l.child(tok)
		if n == nil {
			return false
		}
		if above == nil || above.here() || !l.single() {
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
		if n.next == nil && !n.here() {
			if at.drop(cut); owner != nil && at.empty() {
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

// drop takes a child out.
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
	if g.Members, found = g.at.remove(g.Members, v); len(g.Members) == 0 {
		n.queues = slices.Delete(n.queues, gi, gi+1)
	}
	return found
}

// add appends v to s, whose places p has.
func (p places[V]) add(s []V, v V) []V {
	if p != nil {
		p[v] = len(s)
	}
	return append(s, v)
}

// remove takes v out of s, whose places p has, and reports whether it was there.
func (p *places[V]) remove(s []V, v V) ([]V, bool) {
	if len(s) < longList {
		*p = nil
	} else if *p == nil {
		*p = make(places[V], len(s))
		for i, o := range s {
			(*p)[o] = i
		}
	}
	i, ok := (*p)[v]
	if !ok {
		if i = slices.Index(s, v); i < 0 {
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

// cut removes s[i] without keeping the order, and gives memory back that a
// crowd long gone has left.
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

// Match looks the literal subject up and puts what matches into r.
func (x *Index[V]) Match(subject string, r *Result[V]) {
	r.reset()
	x.mu.RLock()
	x.root.match(subject, r)
	x.mu.RUnlock()
}

// MatchBytes is [Index.Match] for bytes; subject is not kept.
func (x *Index[V]) MatchBytes(subject []byte, r *Result[V]) {
	x.Match(unsafe.String(unsafe.SliceData(subject), len(subject)), r)
}

// branch is a part of the tree that is still to be looked at, for the rest of a
// subject.
type branch[V comparable] struct {
	l    *level[V]
	rest string
}

// match puts what matches the subject into r. Without r it only looks whether anything
// does.
func (l *level[V]) match(subject string, r *Result[V]) (found bool) {
	var few [4]branch[V]
	later := few[:0]
	for {
		if l.tail != nil && r.add(l.tail) {
			return true
		}
		tok, rest, more := next(subject)
		lit := l.lit.get(tok)
		if !more {
			if r != nil && l.lit.len() > 0 {
				r.exact = true
			}
			if l.star != nil && r.add(l.star) || lit != nil && r.add(lit) {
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

// Exact counts what is subscribed to exactly this subject, in that queue group (empty: in
// none).
func (x *Index[V]) Exact(subject, queue string) int {
	x.mu.RLock()
	defer x.mu.RUnlock()
	for l := &x.root; ; {
		tok, rest, more := next(subject)
		n := l.lit.get(tok)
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
	return x.root.match(subject, nil)
}

func (n *node[V]) here() bool { return len(n.plain) > 0 || len(n.queues) > 0 }
