package traffic

import (
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
)

// Counters count messages at one end: at an edge since its start, and at a hub since the edge has
// connected. Each message that the link accepts for sending is in Sent, in the backlog or in Dropped.
type Counters struct {
	Sent     uint64 `json:"sent"` // handed to the other end, or on the way there
	Received uint64 `json:"received"`
	// NoReceiver counts the received messages that found no subscriber, and the deliveries whose
	// subscriber left while they waited.
	NoReceiver uint64 `json:"no_receiver,omitempty"`
	// Dropped counts messages that could not be sent, and those that arrived and failed a check.
	Dropped uint64 `json:"dropped"`
	// Lost is the part of Dropped that was on the way when a connection ended.
	Lost uint64 `json:"lost,omitempty"`
	// AtLeast says that a connection has ended, and the other end has not said what it got.
	AtLeast    bool      `json:"at_least,omitempty"`
	LastDrop   time.Time `json:"last_drop,omitzero"`
	DropReason string    `json:"drop_reason,omitempty"` // for the last drop
}

// CounterTree holds [Counters] that are safe for concurrent use. Each count is also added to the parent
// tally, and to that one's parents.
type CounterTree struct {
	Parent   *CounterTree // may be nil
	MQTTLost func()       // see LoseMQTT; only a tally without a parent may have it

	sent, received, noReceiver atomic.Uint64
	doubts                     atomic.Int64 // the connections that may have lost messages which are not counted

	mu            sync.Mutex
	dropped, lost uint64
	lastDrop      time.Time
	reason        string
	merged        []*CounterTree // of removed entries, oldest first; see [CounterTree.merge]
}

// Send counts n messages that a writer has taken.
func (t *CounterTree) Send(n uint64) {
	for ; t != nil; t = t.Parent {
		t.sent.Add(n)
	}
}

// Receive counts n messages, of which unwanted have found no subscriber.
func (t *CounterTree) Receive(n, unwanted uint64) {
	for ; t != nil; t = t.Parent {
		t.received.Add(n)
		t.noReceiver.Add(unwanted)
	}
}

// Unwanted counts a delivery whose subscriber has left.
func (t *CounterTree) Unwanted() {
	for ; t != nil; t = t.Parent {
		t.noReceiver.Add(1)
	}
}

// Doubt changes the number of connections whose losses are unknown.
func (t *CounterTree) Doubt(delta int64) {
	for ; t != nil; t = t.Parent {
		t.doubts.Add(delta)
	}
}

// Drop counts a dropped message.
func (t *CounterTree) Drop(reason string, now time.Time) { t.DropMany(1, reason, now) }

// DropMany counts n dropped messages.
func (t *CounterTree) DropMany(n int, reason string, now time.Time) {
	for ; t != nil; t = t.Parent {
		t.Add(Counters{Dropped: uint64(n), LastDrop: now, DropReason: reason})
	}
}

// LoseMQTT reports that a dropped message was one that MQTT had acknowledged.
func (t *CounterTree) LoseMQTT() {
	for ; t != nil; t = t.Parent {
		if t.MQTTLost != nil {
			t.MQTTLost()
		}
	}
}

// Add adds c to this tally alone.
func (t *CounterTree) Add(c Counters) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addLocked(c)
}

func (t *CounterTree) addLocked(c Counters) {
	t.sent.Add(c.Sent + c.Lost)
	t.received.Add(c.Received)
	t.noReceiver.Add(c.NoReceiver)
	if c.AtLeast {
		t.doubts.Add(1)
	}
	t.dropped, t.lost = t.dropped+c.Dropped, t.lost+c.Lost
	if c.Dropped > 0 && !c.LastDrop.Before(t.lastDrop) {
		t.lastDrop, t.reason = c.LastDrop, c.DropReason
	}
}

// Lose records that n messages which were counted as sent have not arrived.
func (t *CounterTree) Lose(n uint64, now time.Time) {
	for ; t != nil && n > 0; t = t.Parent {
		t.mu.Lock()
		t.dropped, t.lost, t.lastDrop, t.reason = t.dropped+n, t.lost+n, now, DropClosed
		t.mu.Unlock()
	}
}

// merge makes the counts of old a part of t's. That includes its later counts, because messages of a
// removed entry may still be under way. Beyond MaxEntries merges, the oldest counts become final.
func (t *CounterTree) merge(old *CounterTree) {
	old.mu.Lock()
	parts := append(old.merged, old)
	old.merged = nil
	old.mu.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.merged = append(t.merged, parts...)
	for ; len(t.merged) > MaxEntries; t.merged = t.merged[1:] {
		t.addLocked(t.merged[0].Counters())
	}
}

// Counters returns a snapshot.
func (t *CounterTree) Counters() Counters {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := Counters{
		Sent: t.sent.Load() - t.lost, Received: t.received.Load(), NoReceiver: t.noReceiver.Load(),
		Dropped: t.dropped, Lost: t.lost, AtLeast: t.doubts.Load() > 0, LastDrop: t.lastDrop, DropReason: t.reason,
	}
	if len(t.merged) == 0 {
		return c
	}
	var sum CounterTree
	sum.Add(c)
	for _, old := range t.merged {
		sum.Add(old.Counters())
	}
	return sum.Counters()
}

// Tallies holds the tally of each entry, including entries that were removed. The keys have no
// priority. It is not safe for concurrent use.
type Tallies map[plan.Live]*CounterTree

// TallyKey returns an entry's key in [Tallies].
func TallyKey(live plan.Live) plan.Live {
	live.Priority, live.NoRetain = "", false
	return live
}

// Of returns the tally of an entry. A new entry takes over the counts of the removed entries that it
// overlaps. others lists the entries that are not removed.
func (ts Tallies) Of(live plan.Live, others []plan.Live, parent *CounterTree) *CounterTree {
	t := ts[TallyKey(live)]
	if t != nil {
		return t
	}
	removed := maps.Clone(ts)
	for _, other := range others {
		delete(removed, TallyKey(other))
	}
	for key, old := range removed {
		switch {
		case !Succeeds(live, key):
			if len(ts) < 2*MaxEntries {
				continue
			}
		case t == nil:
			t = old
		default:
			t.merge(old)
		}
		delete(ts, key)
	}
	if t == nil {
		t = &CounterTree{Parent: parent}
	}
	ts[TallyKey(live)] = t
	return t
}

// Succeeds reports whether an entry carries some of the messages of an old one.
func Succeeds(live, old plan.Live) bool {
	return live.IsUp() == old.IsUp() && subject.Overlaps(live.Subject(), old.Subject())
}
