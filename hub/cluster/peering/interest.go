package peering

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"petiole/internal/base/varint"
	"petiole/internal/nats/broker"
)

// Key identifies what a subscription is for: a subject in an account, with an optional queue group.
type Key struct {
	Account, Subject, Queue string
	Term                    uint64 // the Raft term, if the subscription is that of a stream's leader
	Access                  string // see [broker.Interest.Access]
}

// MaxWeight is the most members of a queue group that one node announces.
const MaxWeight = 1000

// Table counts subscriptions, and announces changes in them to other nodes.
type Table struct {
	maxWeight int

	mu    sync.Mutex
	count map[Key]int
	feeds []*Feed
}

// NewTable returns an empty table that announces up to maxWeight members of a queue group.
func NewTable(maxWeight int) *Table {
	return &Table{maxWeight: maxWeight, count: map[Key]int{}}
}

// Add changes the number of subscriptions to k by delta. When it returns, the announcements to
// other nodes are queued for sending.
func (t *Table) Add(k Key, delta int) {
	// Copy the strings: the map keeps the key, and the caller's strings may be parts of much larger
	// ones.
	k.Subject, k.Queue = strings.Clone(k.Subject), strings.Clone(k.Queue)
	t.mu.Lock()
	defer t.mu.Unlock()
	now := add(t.count, k, delta)
	for _, f := range t.feeds {
		if c := (change{t.weight(k, now-delta), t.weight(k, now)}); c.from != c.to {
			f.send(k, c)
		}
	}
}

func add(count map[Key]int, k Key, delta int) int {
	n := count[k] + delta
	if n == 0 {
		delete(count, k)
	} else {
		count[k] = n
	}
	return n
}

func (t *Table) weight(k Key, n int) int {
	if k.Queue == "" {
		return min(n, 1)
	}
	return min(n, t.maxWeight)
}

// Await blocks a client that has changed many subscriptions for as long as some peer lags too far
// behind in applying the table's changes.
func (t *Table) Await(done <-chan struct{}) {
	t.mu.Lock()
	feeds := slices.Clone(t.feeds)
	t.mu.Unlock()
	for _, f := range feeds {
		f.await(done)
	}
}

// Follow sends all of the table's subscriptions through f, then a TypeEnd frame, and then every
// change, until stop is called.
func (t *Table) Follow(f *Feed) (stop func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for k, n := range t.count {
		f.send(k, change{to: t.weight(k, n)})
	}
	f.Calls.out.Send(TypeEnd, nil)
	t.feeds = append(t.feeds, f)
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.feeds = slices.DeleteFunc(t.feeds, func(o *Feed) bool { return o == f })
	}
}

func appendInterest(dst []byte, k Key, weight int) []byte {
	at := len(dst)
	dst = binary.AppendUvarint(beginFrame(dst, TypeInterest), uint64(weight))
	dst = appendText(appendText(appendText(dst, k.Account), k.Subject), k.Queue)
	dst = binary.AppendUvarint(dst, k.Term)
	if k.Access != "" {
		dst = appendText(dst, k.Access)
	}
	return endFrame(dst, at)
}

// DecodeInterest decodes a frame of TypeInterest. weight is 0 if the peer has no subscription to k
// left. Otherwise it is 1, or for a queue group the number of members that the peer announces.
func DecodeInterest(content []byte) (k Key, weight int, err error) {
	in := varint.NewReader(content)
	n := in.Uint()
	k = Key{Account: in.Text(), Subject: in.Text(), Queue: in.Text(), Term: in.Uint()}
	if in.Len() > 0 {
		k.Access = in.Text()
	}
	if in.Failed() || n > MaxWeight || n > 1 && k.Queue == "" {
		return k, 0, fmt.Errorf("interest: %w", ErrMalformed)
	}
	return k, int(n), nil
}

// Subscriptions keeps a copy of a peer's subscriptions in the local broker. Only the method Len is
// safe for concurrent use.
type Subscriptions struct {
	Subscribe func(Key) (*broker.PeerSubscription, error)
	Changed   func(k Key, delta int) // may be nil

	byKey map[Key][]*broker.PeerSubscription
	n     atomic.Int64
}

// Len returns the number of subscriptions.
func (s *Subscriptions) Len() int64 { return s.n.Load() }

// Set adds or removes subscriptions to k until their number equals the argument weight.
func (s *Subscriptions) Set(k Key, weight int) error {
	if s.byKey == nil {
		s.byKey = make(map[Key][]*broker.PeerSubscription)
	}
	if broker.AtLeaves(k.Queue) {
		return s.setWeight(k, weight)
	}
	return s.setMembers(k, weight)
}

// setWeight is Set for a group at leaves. A leaf node names its weight freely, so it must cost nothing.
func (s *Subscriptions) setWeight(k Key, weight int) error {
	if err := s.setMembers(k, min(weight, 1)); err != nil || weight == 0 {
		return err
	}
	s.byKey[k][0].SetWeight(weight)
	return nil
}

func (s *Subscriptions) setMembers(k Key, weight int) error {
	for len(s.byKey[k]) < weight {
		sub, err := s.Subscribe(k)
		if err != nil {
			return fmt.Errorf("interest: %w", err)
		}
		s.byKey[k] = append(s.byKey[k], sub)
		s.count(k, 1)
	}
	s.trim(k, weight)
	return nil
}

// Clear removes all subscriptions.
func (s *Subscriptions) Clear() {
	for k := range s.byKey {
		s.trim(k, 0)
	}
}

func (s *Subscriptions) trim(k Key, weight int) {
	list := s.byKey[k]
	for _, sub := range list[weight:] {
		sub.Close()
		s.count(k, -1)
	}
	if weight == 0 {
		delete(s.byKey, k)
	} else {
		s.byKey[k] = slices.Delete(list, weight, len(list))
	}
}

func (s *Subscriptions) count(k Key, delta int) {
	s.n.Add(int64(delta))
	if s.Changed != nil {
		s.Changed(k, delta)
	}
}
