package broker

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
)

// LeafOptions configure a [Leaf]. The callbacks run concurrently on the goroutines of publishers,
// with no lock of the broker held. They must not block, and must not modify their arguments.
type LeafOptions struct {
	// Name identifies the leaf in message traces and in the results of [Account.Explain].
	Name string
	// Kind says what the other side is. If it is nil, that is an edge of this hub.
	Kind LeafKind
	// Client is the sender that handlers see for the leaf's messages. NewLeaf fills in the ID and
	// the account. The link between edge and hub leaves NoResponders off, because a subscriber on
	// the other side may have taken the request.
	Client ClientInfo
	// Permissions limit the leaf as they limit a client; nil permits everything. They do not apply
	// to responses; see [LeafMsg.Answer].
	Permissions *Permissions

	// Send gets one copy of each message, however many subscriptions match. m is valid only during
	// the call; see [LeafMsg.Keep]. If the connection's queue is full, Send drops the message.
	Send func(m *LeafMsg)
	// Refuses returns why the leaf must not get the message, or "" if it may. A leaf that refuses
	// does not count as a receiver. Refuses is called for each matching subscription, with that
	// subscription's queue group in m.Groups, and before m.Exported is known. The dry runs of
	// [Account.Explain] call it too, so it must have no side effects. The field may be nil.
	Refuses func(m *LeafMsg) (why string)
	// Congested returns nil if the leaf's queue for the subject is short. Otherwise it returns a
	// channel that is closed when the queue is short again. JetStream consumers pause meanwhile.
	// The field may be nil.
	Congested func(to []byte) <-chan struct{}
	// Crowded is like Congested, for a queue that a short wait makes shorter. A client waits for it
	// as for a slow client, after a message that has gone to no other leaf. The field may be nil.
	Crowded func() <-chan struct{}
}

// Leaf represents a server outside the cluster that is connected to this node alone. On a hub it
// represents an edge, and on an edge it represents the hub. Other nodes and clusters see its
// subscriptions as a client's. It never gets a message that it published itself. A Leaf has no
// goroutine and no buffer, and is safe for concurrent use.
type Leaf struct {
	acc    *Account
	o      LeafOptions
	traits *leafTraits // those of o.Kind, so that routing needs no call
	perms  atomic.Pointer[perms]
	slot   int32 // a small number, unique among open leaves, that indexes leafRouting.slots
	closed atomic.Bool
	done   chan struct{} // closed by Close, so that no LeafBatch.Flush keeps waiting for slow receivers

	mu   sync.Mutex
	subs *LeafSubscription // head of the doubly linked list of the leaf's subscriptions

	watchers []*interestWatcher // guarded by Server.interestMu
}

// leafSlots hands out small numbers to the open leaves of a server.
type leafSlots struct {
	mu   sync.Mutex
	next int32
	free []int32
}

func (s *leafSlots) take() (slot int32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.free) - 1; n >= 0 {
		slot, s.free = s.free[n], s.free[:n]
		return slot
	}
	s.next++
	return s.next - 1
}

func (s *leafSlots) give(slot int32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free = append(s.free, slot)
}

// NewLeaf returns a leaf in the account. The caller must close it.
func (a *Account) NewLeaf(o LeafOptions) *Leaf {
	if o.Kind == nil {
		o.Kind = downlink{}
	}
	traits := o.Kind.traits()
	if !traits.hasClientID || o.Client.ID == 0 {
		o.Client.ID = a.srv.NewID() // each leaf needs its own ID, because JetStream keeps state by client ID
	}
	o.Client.Account, o.Client.c, o.Client.start = a.name, nil, time.Now()
	o.Client.leaf = true
	l := &Leaf{acc: a, o: o, traits: traits, slot: a.srv.leafSlots.take(), done: make(chan struct{})}
	l.SetPermissions(o.Permissions)
	o.Kind.count(a, 1)
	return l
}

// SetPermissions replaces the leaf's permissions. Existing subscriptions stay, but get only the
// messages that p permits.
func (l *Leaf) SetPermissions(p *Permissions) { l.perms.Store(newPerms(p)) }

// Close ends the leaf's watches and subscriptions. It does not wait for running calls of Send.
// Further calls do nothing.
func (l *Leaf) Close() {
	if l.closed.Swap(true) {
		return
	}
	close(l.done)
	l.cancelWatches()
	for {
		l.mu.Lock()
		s := l.subs
		l.mu.Unlock()
		if s == nil {
			break
		}
		s.Close()
	}
	l.acc.srv.leafSlots.give(l.slot)
	l.o.Kind.count(l.acc, -1)
}

// Errors of [Leaf.Subscribe] and [Leaf.Watch].
var (
	ErrLeafClosed   = errors.New("the leaf is closed")
	ErrNotPermitted = errors.New("the permissions forbid it")
	errQueueName    = errors.New("invalid queue group")
)

// LeafSubscription is the interest of a leaf in a subject.
type LeafSubscription struct {
	place
	leaf       *Leaf
	weight     weight
	retired    atomic.Bool // see Retire
	term       uint64      // for SubscribeLeader: the subscription with the highest term gets the message
	only       string      // for Overhear: the one subject that the subscription takes
	prev, next *LeafSubscription
}

// Subscribe sends the leaf the messages on subj. A queue group at a leaf gets a message only if no
// client of this cluster takes it. Each call for a group adds one member; see also
// [LeafSubscription.SetWeight].
func (l *Leaf) Subscribe(subj, queue string) (*LeafSubscription, error) {
	return l.SubscribeInterest(Interest{Subject: subj, Queue: queue})
}

// SubscribeInterest is [Leaf.Subscribe] for the messages that in.Access permits. With in.Standby it is like
// [HandlerSet.Handle]: it takes only publications at QoS 1 and 2, is no listener or responder, and comes last
// in its queue group.
func (l *Leaf) SubscribeInterest(in Interest) (*LeafSubscription, error) {
	return l.subscribeInterest(leafGroup, in, "")
}

// SubscribeSpare is [Leaf.SubscribeInterest] for a member that gets a message only if its queue group has no
// other member on any node. A leaf that must drop its messages can so count those that are lost.
func (l *Leaf) SubscribeSpare(in Interest) (*LeafSubscription, error) {
	return l.subscribeInterest(spareGroup, in, "")
}

// IsSpare reports whether [Leaf.SubscribeSpare] has made the subscription.
func (s *LeafSubscription) IsSpare() bool { return strings.HasPrefix(s.queue, spareGroup) }

// Overhear is [Leaf.SubscribeInterest] for a literal subject, but starts no push consumer. All nodes see a
// subscription with a wildcard, whose access permits only that subject.
func (l *Leaf) Overhear(in Interest) (*LeafSubscription, error) {
	only, access := in.Subject, guard.Access{{Allow: []string{in.Subject}}}
	if !guard.Accessible(guard.ParseAccess(in.Access), only) {
		access = guard.NoAccess
	}
	in.Subject, in.Access = only[:strings.LastIndexByte(only, '.')+1]+"*", access.ShortKey()
	return l.subscribeInterest(leafGroup, in, only)
}

func (l *Leaf) subscribeInterest(prefix string, in Interest, only string) (*LeafSubscription, error) {
	var group string
	var term uint64
	if in.Queue == systemGroup || strings.ContainsAny(in.Queue, " \t\r\n") {
		return nil, fmt.Errorf("subscribe a leaf to %q: %w %q", in.Subject, errQueueName, in.Queue)
	}
	if in.Queue != "" {
		group = prefix + in.Queue
	}
	if in.Standby {
		term = setStandbyTerm
	}
	return l.subscribe(in.Subject, group, only, term, guard.ParseAccess(in.Access))
}

func (s *LeafSubscription) isStandby() bool {
	return s.term == setStandbyTerm && !IsLeaderGroup(s.queue)
}

// SubscribeLeader is [Account.SubscribeLeader] for a leaf. The highest term wins even on a single
// server, so a leaf's new connection takes over from an old one that is still open.
func (l *Leaf) SubscribeLeader(subj, key string, term uint64) (*LeafSubscription, error) {
	return l.subscribe(subj, AnyLeader+key, "", term, nil)
}

func (l *Leaf) subscribe(subj, group, only string, term uint64, access guard.Access) (*LeafSubscription, error) {
	s := &LeafSubscription{acc: l.acc, subject: subj, queue: group, precision: precisionOf(subj), leaf: l, term: term, only: only}
	s.access.Store(newAccess(access))
	var err error
	switch {
	case !subject.Valid(subj):
		err = subject.ErrInvalid
	case !s.permitted(subj), !guard.Classify(subj).Subscribable():
		err = ErrNotPermitted
	case !l.link(s):
		err = ErrLeafClosed
	}
	if err != nil {
		return nil, fmt.Errorf("subscribe a leaf to %q: %w", subj, err)
	}
	s.enter(s, true)
	l.acc.own.Add(1)
	return s, nil
}

// link adds s to the leaf's list of subscriptions. It reports false if the leaf is closed.
func (l *Leaf) link(s *LeafSubscription) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed.Load() {
		return false
	}
	s.next = l.subs
	if s.next != nil {
		s.next.prev = s
	}
	l.subs = s
	return true
}

// unlink closes s and removes it from the leaf's list of subscriptions. It reports false if s was
// closed before.
func (l *Leaf) unlink(s *LeafSubscription) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.closed.Swap(true) {
		return false
	}
	if s.next != nil {
		s.next.prev = s.prev
	}
	if s.prev != nil {
		s.prev.next = s.next
	} else {
		l.subs = s.next
	}
	s.prev, s.next = nil, nil
	return true
}

// Close ends the subscription. Further calls do nothing.
func (s *LeafSubscription) Close() {
	if s.leaf.unlink(s) {
		s.leave(s, true)
		s.acc.own.Add(-1)
	}
}

// permitted reports whether the leaf's permissions allow subj for this subscription's queue group.
func (s *LeafSubscription) permitted(subj string) bool {
	p := s.leaf.perms.Load()
	if p == nil || isLinkReply(bytesOf(subj)) {
		return true
	}
	ok, _ := p.maySubscribe(subj, QueueName(s.queue))
	return ok
}
