package live

import (
	"sync"
	"sync/atomic"

	"petiole/internal/nats/broker"
	"petiole/sync/frame"
	"petiole/sync/priority"
	"petiole/sync/session"
	"petiole/sync/transport"
)

// announcements holds what this end tells the peer about its subscriptions and consumers.
type announcements struct {
	s *session.Session

	// Do not call the broker or the session while holding mu: both take it while they hold their own locks.
	mu         sync.Mutex
	announcers map[uint64]*announcer              // by the entry's channel
	changes    map[announcedItem]frame.InterestOp // the unsent changes on the reserved channels
	version    atomic.Uint64                      // counts all changes; it rises only under mu
	announced  uint64                             // the value of version when changes were last sent to the peer
	withheld   bool                               // some of those changes still wait for the budget
	needed     uint64                             // changes up to this version must not wait for the link's rate or budget
}

// announcedItem identifies a consumer or a subscription on a reserved channel.
type announcedItem struct {
	channel uint64
	broker.Interest
}

// Version returns the number of changes so far.
func (n *announcements) Version() uint64 { return n.version.Load() }

// inspect calls fn with the announcer of a channel, if that has one.
func (n *announcements) inspect(channel uint64, fn func(*announcer)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if a := n.announcers[channel]; a != nil {
		fn(a)
	}
}

// edit is inspect for a function that changes what the peer must know.
func (n *announcements) edit(channel uint64, fn func(*announcer)) {
	n.inspect(channel, func(a *announcer) {
		fn(a)
		n.version.Add(1)
	})
	n.s.Flush()
}

// install makes a the announcer of its channel.
func (n *announcements) install(a *announcer) {
	n.mu.Lock()
	if n.announcers == nil {
		n.announcers = map[uint64]*announcer{}
	}
	old := n.announcers[a.channel]
	a.succeed(old)
	n.announcers[a.channel] = a
	if version := n.version.Add(1); old == nil || a.high {
		n.needed = version
	}
	n.mu.Unlock()
	n.s.Flush()
}

func (n *announcements) remove(channel uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.announcers, channel)
}

// observe passes the start or end of a subscription to a, which need not be installed. It reports whether a is stale.
func (n *announcements) observe(a *announcer, in broker.Interest, present bool) (stale bool) {
	n.mu.Lock()
	changed := a.change(in, present) && n.announcers[a.channel] == a
	if changed {
		if version := n.version.Add(1); a.high {
			n.needed = version
		}
	}
	stale = a.stale()
	n.mu.Unlock()
	if changed {
		n.s.Flush()
	}
	return stale
}

// Queue adds the start or end of an item on a reserved channel. The caller flushes the session afterwards.
func (n *announcements) Queue(channel uint64, item broker.Interest, op frame.InterestOp) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.queueLocked(announcedItem{channel, item}, op)
}

// Send is Queue with the flush. A removal waits for no limit, because messages would go to a client that has left.
func (n *announcements) Send(channel uint64, item broker.Interest, op frame.InterestOp) {
	n.mu.Lock()
	n.queueLocked(announcedItem{channel, item}, op)
	if op == frame.InterestRemove {
		n.needed = n.Version()
	}
	n.mu.Unlock()
	n.s.Flush()
}

// queueLocked adds a change. Starts and ends of one item alternate, so if a change is already queued, the two cancel out.
func (n *announcements) queueLocked(item announcedItem, op frame.InterestOp) {
	if _, waits := n.changes[item]; waits {
		delete(n.changes, item)
		return
	}
	if n.changes == nil {
		n.changes = map[announcedItem]frame.InterestOp{}
	}
	n.changes[item] = op
	n.version.Add(1)
}

// appendChanges appends the queued changes of consumers and subscriptions to dst, and empties the
// queue. The caller holds mu.
func (n *announcements) appendChanges(dst []frame.Interest) []frame.Interest {
	for _, adds := range []bool{true, false} { // so that a subscription can replace another without a gap
		for item, op := range n.changes {
			if adds == (op == frame.InterestAdd) {
				dst = append(dst, frame.Interest{Op: op, Channel: item.channel, Subject: item.Subject, Queue: item.Queue})
			}
		}
	}
	n.changes = nil
	return dst
}

// appendInterest appends frames with the unsent changes of this end's subscriptions. The session
// calls it just before each write, so changes that cancel out while the connection is busy, or while its
// limits postpone them, are never sent.
func (n *announcements) appendInterest(dst []byte) []byte {
	n.mu.Lock()
	changed, needed := n.announced != n.Version() || n.withheld, n.needed > n.announced
	n.mu.Unlock()
	if !changed {
		return dst
	}
	postponed := n.s.Window().Postponed(priority.Interest)
	// Under a used-up budget no message waits for the changes of entries without high priority.
	onlyHigh := postponed && n.s.Window().Limits().Stopped.Has(transport.UrgencyLive)
	n.mu.Lock()
	var changes []frame.Interest
	for _, a := range n.announcers {
		if onlyHigh && !a.high {
			changes = a.appendCover(changes)
		}
	}
	covers := len(changes) > 0
	if postponed && !needed && !covers {
		n.mu.Unlock()
		return dst
	}
	changes = n.appendChanges(changes)
	n.withheld = false
	for _, a := range n.announcers {
		if onlyHigh && !a.high && a.sent != nil {
			n.withheld = n.withheld || a.dirty
		} else {
			changes = a.appendChanges(changes)
		}
	}
	n.announced = n.Version()
	out := frame.AppendInterest(dst, n.Version(), changes)
	n.mu.Unlock()
	if !onlyHigh || covers { // otherwise high priority would starve the other entries
		n.s.Window().Charge(priority.Interest, len(out)-len(dst))
	}
	return out
}

// OrderAfterNotices makes the peer handle the notices so far before this end's further messages, which
// take other lanes. A message waits there for its version of the subscriptions, and that follows the notices.
func (n *announcements) OrderAfterNotices() {
	n.mu.Lock()
	n.version.Add(1)
	n.needed = n.Version()
	n.mu.Unlock()
	n.s.Flush()
}

// AnnounceFor is announce for a batch of messages, and returns the version that the batch names. Under a
// used-up budget that covers only the changes that never wait.
func (n *announcements) AnnounceFor(version uint64) uint64 {
	n.mu.Lock()
	sent := max(n.announced, n.needed)
	n.mu.Unlock()
	switch {
	case version <= sent:
	case n.s.Window().Limits().Stopped.Has(transport.UrgencyLive):
		return sent
	default:
		n.announce(version)
	}
	return version
}

// announce sends the changes of this end's subscriptions up to version at once, whatever the limits.
// The peer waits for them before it publishes a message that names that version.
func (n *announcements) announce(version uint64) {
	n.mu.Lock()
	due := version > n.announced
	n.needed = max(n.needed, version)
	n.mu.Unlock()
	if due {
		n.s.Flush()
	}
}

// announceAll is announce for the present version, which it returns.
func (n *announcements) announceAll() uint64 {
	version := n.Version()
	n.announce(version)
	return version
}
