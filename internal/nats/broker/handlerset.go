package broker

import (
	"bytes"
	"slices"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
)

// HandlerSet is a handler with many subscriptions. It gets one copy of a message, however many of
// them match. The handler runs after the message's other receivers, and cannot decline it.
//
// A set stands for persistent MQTT sessions, which may be away. So it takes only the messages that a
// session keeps, and it is no listener for which a consumer delivers.
type HandlerSet struct {
	all Subscription // holds the handler; it is not in the index
}

// NewHandlerSet returns a set without subscriptions.
func (a *Account) NewHandlerSet(h Handler) *HandlerSet {
	return &HandlerSet{all: Subscription{place: place{acc: a}, handler: h}}
}

// The terms of a set's subscriptions. By them, other nodes and clusters tell these from those of clients,
// whose term is 0.
const (
	setMemberTerm    = 1 // see HandlerSet.Handle
	setConnectedTerm = 2 // see SetMember.Connected
	setAbsentTerm    = 3 // see AbsentLeaf
	setRetainedTerm  = 4 // see Leaf.WatchRetained
	setStandbyTerm   = 5 // see Leaf.SubscribeInterest
)

// LinkTerm is the term with which a node announces the other subscriptions of an edge or a leaf node. It
// belongs to no set; see [Windowed] and [LeafNode.Isolated].
const LinkTerm = 6

func isQueueTerm(term uint64) bool { return term == setMemberTerm || term == setConnectedTerm }

// SetMember describes a subscription of a [HandlerSet].
type SetMember struct {
	// Queue may be empty. A queue group's other members go first.
	Queue string
	// Connected makes it the group's member for the sessions that are connected. That ranks with the group's
	// clients, and takes QoS 0 too.
	Connected bool
	// Access leaves the other messages to the group's other members.
	Access guard.Access
}

// Handle adds a subscription for publications at QoS 1 and 2. It fails only if subj is invalid.
func (s *HandlerSet) Handle(subj string, m SetMember) (*Subscription, error) {
	if m.Connected {
		return s.handle(subj, m.Queue, setConnectedTerm, m.Access)
	}
	return s.handle(subj, m.Queue, setMemberTerm, m.Access)
}

func (s *HandlerSet) handle(subj, queue string, term uint64, access guard.Access) (*Subscription, error) {
	sub := &Subscription{acc: s.all.acc, subject: subj, queue: queue, set: s, term: term}
	sub.access.Store(newAccess(access.Within(subj)))
	return sub.open()
}

// setTerm returns the term of a set's subscription on any server, and 0 for any other destination.
func setTerm(d destination) uint64 {
	switch s := d.(type) {
	case *Subscription:
		if s.set != nil {
			return s.term
		}
	case *PeerSubscription:
		return s.setTerm
	case *LeafSubscription:
		if s.isStandby() {
			return s.term
		}
	}
	return 0
}

// isStandby reports whether d is the member of a queue group that gets what no other member takes.
func isStandby(d destination) bool { return isStandbyTerm(setTerm(d)) }

func isStandbyTerm(term uint64) bool {
	return term == setMemberTerm || term == setAbsentTerm || term == setStandbyTerm
}

// setTakes reports whether a set's subscription takes the current message. anyQoS is set if a connected
// session may be behind it.
func (p *Publisher) setTakes(term uint64, anyQoS bool) bool {
	switch {
	case p.skipSlow && isStandbyTerm(term):
		return false
	case term == setRetainedTerm:
		return AsksToRetain(p.hdr) && p.isPublication() && !p.src.retainedElsewhere()
	}
	return (anyQoS || p.src.confirmation != nil && p.storedFrom() == nil || hasQoS(p.hdr)) && p.isPublication()
}

func hasQoS(hdr []byte) bool {
	if len(hdr) == 0 {
		return false
	}
	v, _ := wire.HeaderValue(hdr, mqttheader.QoS)
	return string(v) == "1" || string(v) == "2"
}

// isPublication reports whether the current message is new. It is false for a stored message that a
// consumer delivers or a direct get returns, which still has the headers of its publication.
func (p *Publisher) isPublication() bool {
	switch {
	case !bytes.Equal(p.to, p.subj):
		return false
	case p.src.confirmation != nil, p.src.request, p.first().src.request:
		return true
	}
	return !readsStream(&p.message)
}

// readsStream reports whether m looks like a consumer's delivery or a direct get's answer.
func readsStream(m *message) bool {
	return bytes.HasPrefix(InnerReply(m.reply), ackPrefix) || answersDirectGet(m.hdr)
}

// answersDirectGet reports whether hdr ends in the headers of a direct get's answer. Routes and links carry
// no other sign of one. A republished message has the same headers and Nats-Last-Sequence, which an
// answer has only after Nats-Num-Pending.
func answersDirectGet(hdr []byte) bool {
	i := bytes.LastIndex(hdr, []byte("\nNats-Stream: "))
	has := func(line string) bool { return bytes.Contains(hdr[i:], []byte(line)) }
	return i >= 0 && has("\nNats-Time-Stamp: ") && (has("\nNats-Num-Pending: ") || !has("\nNats-Last-Sequence: "))
}

// exactSets counts the subscriptions of sets that have exactly this literal subject and queue group.
func (a *Account) exactSets(subj, queue string) (n int) {
	if a.setSubs.Load() == 0 {
		return 0
	}
	count := func(list []destination) {
		for _, d := range list {
			if setTerm(d) != 0 && d.(interface{ at() *place }).at().subject == subj {
				n++
			}
		}
	}
	var r subject.Result[destination]
	a.index.Match(subj, &r)
	if queue == "" {
		count(r.Plain)
	}
	for _, g := range r.Queues {
		if bareGroup(g.Name) == queue {
			count(g.Members)
		}
	}
	return n
}

// setCopy records that a set is to get the current message, and why.
type setCopy struct {
	set    *HandlerSet
	plain  bool
	groups []string
}

// record notes that the current message of p matches a subscription of the set.
func (s *HandlerSet) record(p *Publisher, queue string) {
	g := p.ensureGathering()
	i := slices.IndexFunc(g.sets, func(c setCopy) bool { return c.set == s })
	if i < 0 {
		i = len(g.sets)
		g.sets = append(g.sets, setCopy{set: s})
	}
	if c := &g.sets[i]; queue == "" {
		c.plain = true
	} else {
		c.groups = append(c.groups, queue)
	}
}

// deliverToSets runs the handler of each set that has recorded a match.
func (p *Publisher) deliverToSets() {
	g := p.gathered
	for len(g.sets) > 0 {
		last := len(g.sets) - 1
		g.sets[last].set.all.deliver(p)
		g.sets[last] = setCopy{}
		g.sets = g.sets[:last]
	}
}

// Groups tells the handler of a [HandlerSet] why it gets m. It returns the queue groups that chose the
// set's member, and reports whether a subscription without a queue group matches.
func (m *Msg) Groups() (groups []string, plain bool) {
	sets := m.pub.parent.gathered.sets
	return sets[len(sets)-1].groups, sets[len(sets)-1].plain
}
