// Package lanes queues the messages of a live link, and writes them to the connection. Each urgency has a
// lane. The package decides what waits, what is packed, and what is dropped for time, memory or the monthly
// budget. It does not decide what may cross.
package lanes

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/sync/frame"
	"petiole/sync/live/traffic"
	"petiole/sync/session"
	"petiole/sync/transport"
)

// Link is what a [Set] needs of its link.
type Link interface {
	// NewEncoder returns the encoder for one lane.
	NewEncoder() Encoder
	// Wrote is called before each write to the connection.
	Wrote()
	// FailWrite reports to its client that a queued write to an import was dropped.
	FailWrite(m *Item, reason string)
	// AwaitArrival waits until the peer has published n messages of a channel, or ctx ends.
	AwaitArrival(ctx context.Context, channel, n uint64)

	// The Set holds its lock when it calls the methods below, so they must not call it or block.

	// Promised is called for each queued message that [traffic.IsPromised], unless it [traffic.IsState].
	Promised(now time.Time)
	// PullKey returns the prefix that the reply subjects of one pull consumer share. It is empty for another subject.
	PullKey(to []byte) []byte
	// ParkingChanged is called when a consumer begins or ceases to wait for the budget.
	ParkingChanged()
}

// Encoder fills f with the wire form of an item that leaves, without its pack. f is valid until the next call.
type Encoder func(m *Item, f *frame.Message)

// Interest orders the messages after the changes of this end's subscriptions.
type Interest interface {
	// Version counts those changes. It takes no lock.
	Version() uint64
	// AnnounceFor sends the changes that a batch needs, and returns the version that the batch names.
	AnnounceFor(version uint64) uint64
}

// Set holds the lanes of one connection.
type Set struct {
	session  *session.Session
	link     Link
	interest Interest
	memory   *Memory

	sent        atomic.Uint64
	crowdedLane atomic.Pointer[lane] // the lane for which publishers may have to wait, or nil

	// Do not call the broker or the session while holding mu: the broker takes it while it holds its own locks.
	mu         sync.Mutex
	closed     bool
	handedOver bool // see HandOver
	lanes      [transport.UrgencyBulkLow + 1]*lane
	table      *Table
	parked     parking
	drainAbove int            // during a drain, the size from which a batch is large; otherwise 0
	unfinished LostObjects    // the objects of which chunks were sent, and no description yet
	progress   traffic.Signal // wakes when a writer has finished a batch
	running    sync.WaitGroup
}

// New returns empty lanes, which start no goroutine until a message waits.
func New(s *session.Session, l Link, interest Interest, memory *Memory) *Set {
	return &Set{session: s, link: l, interest: interest, memory: memory, table: new(Table)}
}

// Add puts a message into the queue of its lane. It returns why it has dropped the message instead, or "". Unless
// its route is refused, the message must come from [broker.LeafMsg.Keep]. Call [Memory.Shed] afterwards.
func (s *Set) Add(m Item) (dropped string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.add(&m)
}

// Offer is like Add. But after [Set.HandOver] it takes only refused messages.
func (s *Set) Offer(m Item) (dropped string, taken bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.handedOver && m.Route.Refused == "" {
		return "", false
	}
	return s.add(&m), true
}

func (s *Set) add(m *Item) (dropped string) {
	r, now := &m.Route, m.Since
	r.Urgency = s.currentUrgency(m.Msg, r)
	ln := s.lane(r.Urgency, now)
	if s.closed {
		r.Refused = traffic.DropClosed
	}
	if ln.writing && now.Sub(ln.moved) >= MaxWait {
		ln.overloaded = true
	}
	ln.expire(now)
	if refused := cmp.Or(r.Refused, ln.Refuses(m.Msg, now)); refused != "" {
		ln.Drop(*m, refused, now)
		return refused
	}
	ln.Push(*m)
	if traffic.IsPromised(m.Msg, r) && !traffic.IsState(m.Msg, r) {
		s.link.Promised(now)
	}
	if ln.isCrowded(now) {
		s.crowdedLane.Store(ln)
	}
	s.startWriter(ln, now)
	return ""
}

// Sent returns the number of messages that were written to the connection.
func (s *Set) Sent() uint64 { return s.sent.Load() }

// Waiting returns the number of queued messages for each tally.
func (s *Set) Waiting() map[*traffic.CounterTree]int {
	waiting := map[*traffic.CounterTree]int{}
	s.eachLane(func(ln *lane) {
		ln.expire(time.Now())
		for i := range ln.items {
			waiting[ln.items[i].Route.Tally] += ln.items[i].count()
		}
	})
	return waiting
}

// Expire drops the messages that have waited too long. That frees the queue of a writer that is stuck.
func (s *Set) Expire() {
	s.eachLane(func(ln *lane) {
		ln.expire(time.Now())
		ln.resume()
	})
}

// HandOver gives each queued message to take, for the next connection. It holds the lock meanwhile. It returns
// the objects that lack a chunk.
func (s *Set) HandOver(take func(Item)) (lost LostObjects) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handedOver = true
	for _, ln := range s.lanes {
		if ln == nil {
			continue
		}
		for len(ln.items) > 0 {
			for _, m := range ln.Pop().unpack() { // the next link routes each message again
				take(m)
			}
		}
		lost = append(lost, ln.Lost...)
		ln.resume()
	}
	return lost
}

// Close waits for the writers, and drops the queued messages and all further ones. Call it after the session has
// ended. It returns the objects of which a chunk was dropped, and those whose description has not been sent.
func (s *Set) Close() (lost, unfinished LostObjects) {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.running.Wait()
	s.eachLane(func(ln *lane) {
		ln.trim(0, traffic.DropClosed, time.Now())
		ln.resume()
		if ln.urgency == traffic.ObjectUrgency {
			lost, unfinished = slices.Clone(ln.Lost), s.unfinished
		}
	})
	return lost, unfinished
}
