package lanes

import (
	"math"
	"slices"
	"time"

	"petiole/internal/nats/broker"
	"petiole/sync/live/traffic"
	"petiole/sync/transport"
)

// A queue does not guess what its line can carry. It takes a burst, and drops what has not left in
// time. Only a line that has failed in that way gets a queue that fits its measured speed.

// Limits of the queue of one lane. Sizes are in bytes. An empty queue accepts a message of any size.
const (
	MaxWait   = 5 * time.Second
	maxQueued = 64 << 20
	MinQueued = 1 << 20 // the limit on the slowest line

	QueuedOverhead = 32 // bytes that each message counts in addition to its size
)

// A client that has filled a queue beyond crowdedAt bytes waits briefly, if the line is fast.
const (
	crowdedAt = 4 << 20
	fastLine  = 8 << 20               // bytes per second
	fastPause = 50 * time.Millisecond // a fast line takes bytes at least this often
)

// Reasons for dropping a queued message.
const (
	DropFull    = "more was waiting than the line carries in 5 s; publish less, or to fewer live subjects"
	DropExpired = "it waited 5 s for the line; use `deliver` for subjects that must arrive"
	DropStopped = "the link's monthly budget is used up; raise `monthly`, or give the entry `priority: high`"
)

// Item is a message that waits to be sent to the peer.
type Item struct {
	Msg   *broker.LeafMsg // its bytes are shared with the queues of other links that send the same message
	Route traffic.Route
	Since time.Time
	pack  pack
}

// Size returns the bytes that the item counts towards its queue's limit.
func (m *Item) Size() int { return m.Msg.Size() + QueuedOverhead + m.pack.size }

// count returns the number of messages, with those of the pack.
func (m *Item) count() int { return 1 + m.pack.count }

// speed is a moving average of the bytes that a lane sends in a second.
type speed float64

// The periods over which a queue averages its speed.
const (
	shortPeriod = 250 * time.Millisecond
	longPeriod  = MaxWait / 2
)

// after returns the average after a pause in which nothing was sent.
func (s speed) after(pause, period time.Duration) speed {
	return s * speed(math.Exp(-float64(pause)/float64(period)))
}

// Queue holds the messages that wait for one lane, oldest first. It does no I/O, and is not safe for concurrent use.
type Queue struct {
	items   []Item
	bytes   int
	urgency transport.Urgency
	Lost    LostObjects
	memory  *Memory

	moved       time.Time // when the line last took bytes, or was first offered some
	short, long speed     // as of the time in the field moved
	overloaded  bool      // the line has been too slow, and the queue has not been empty since
}

// NewQueue returns a queue without a lane, for the messages that wait for a connection.
func NewQueue(memory *Memory) Queue { return Queue{urgency: transport.UrgencyLive, memory: memory} }

// Len returns the number of items.
func (q *Queue) Len() int { return len(q.items) }

// isBulk reports whether lanes of that urgency carry consumers' deliveries or objects. Those have
// other limits; see bulk.go and objects.go.
func isBulk(u transport.Urgency) bool { return u > transport.UrgencyLive }

// carried records that the line has taken n more bytes.
func (q *Queue) carried(n int, now time.Time) {
	pause := now.Sub(q.moved)
	q.short = q.short.after(pause, shortPeriod) + speed(float64(n)/shortPeriod.Seconds())
	q.long = q.long.after(pause, longPeriod) + speed(float64(n)/longPeriod.Seconds())
	q.moved = now
}

// isCrowded reports whether the queue is long although its line is fast. A short wait of the
// publisher then makes room.
func (q *Queue) isCrowded(now time.Time) bool {
	return q.bytes > crowdedAt && q.short >= fastLine && now.Sub(q.moved) < fastPause
}

// limit returns how many bytes may wait, and the reason to drop a message beyond that.
func (q *Queue) limit(m *broker.LeafMsg, now time.Time) (bytes int, full string) {
	switch {
	case q.urgency == transport.UrgencyBulk, q.urgency == parkedLane:
		return MaxBulkQueued, DropBulkFull
	case q.urgency == traffic.ObjectUrgency:
		return maxObjectsQueued, dropObjectsFull
	case !q.overloaded || m.Paced:
		return maxQueued, DropFull
	}
	carries := float64(q.long.after(now.Sub(q.moved), longPeriod)) * MaxWait.Seconds()
	return int(min(max(2*carries, MinQueued), maxQueued)), DropFull // twice as much, because the average lags
}

// Refuses returns why the message may not join the queue, or "".
func (q *Queue) Refuses(m *broker.LeafMsg, now time.Time) string {
	if q.Lost.Has(m.Target(), m.Data) {
		return DropObjectLost
	}
	if limit, full := q.limit(m, now); len(q.items) > 0 && q.bytes+m.Size()+QueuedOverhead > limit {
		return full
	}
	return ""
}

// Drop counts a message that will not be sent, and its pack. A state that only misses the connection counts as sent,
// because its value follows.
func (q *Queue) Drop(m Item, reason string, now time.Time) {
	q.Lost.Add(m.Msg.Target())
	n := m.count()
	if m.Route.Abandon(m.Msg) && (m.Route.Refused != "" || reason == traffic.DropClosed || reason == DropExpired) {
		m.Route.Tally.Send(1)
		n--
	}
	m.Route.Tally.DropMany(n, reason, now)
}

// Push appends an item, whatever the limits.
func (q *Queue) Push(m Item) {
	if n := len(q.items); n > 0 && q.items[n-1].pack.count > 0 {
		q.memory.used.Add(-int64(q.items[n-1].pack.shrink()))
	}
	q.items = append(q.items, m)
	q.bytes += m.Size()
	q.memory.hold(&m)
}

// pushFront puts messages before those that wait.
func (q *Queue) pushFront(items []Item) {
	for i := range items {
		q.bytes += items[i].Size()
		q.memory.hold(&items[i])
	}
	q.items = append(items, q.items...)
}

// extract removes the messages that match, and returns them in their order.
func (q *Queue) extract(match func(*Item) bool) (found []Item) {
	q.items = slices.DeleteFunc(q.items, func(m Item) bool {
		if !match(&m) {
			return false
		}
		q.release(&m)
		found = append(found, m)
		return true
	})
	return found
}

// release stops counting a message that has left the queue.
func (q *Queue) release(m *Item) {
	q.bytes -= m.Size()
	q.memory.release(m)
}

// Pop removes the oldest item, which must exist.
func (q *Queue) Pop() Item {
	m := q.items[0]
	q.items[0] = Item{}
	q.release(&m)
	q.items = q.items[1:]
	if len(q.items) == 0 {
		q.items = nil
	}
	return m
}

// expire drops and counts the oldest messages if they have waited too long. The deliveries of a
// consumer that pauses for this queue may wait for any time.
func (q *Queue) expire(now time.Time) {
	for !isBulk(q.urgency) && len(q.items) > 0 && now.Sub(q.items[0].Since) >= MaxWait {
		q.overloaded = true
		if q.items[0].Msg.Paced {
			return
		}
		q.Drop(q.Pop(), DropExpired, now)
	}
}

// trim drops and counts the newest messages, until at most limit bytes wait.
func (q *Queue) trim(limit int, reason string, now time.Time) {
	for q.bytes > limit {
		last := &q.items[len(q.items)-1]
		q.release(last)
		q.Drop(*last, reason, now)
		*last = Item{}
		q.items = q.items[:len(q.items)-1]
	}
}

// take moves the oldest messages that have not expired to dst: as many as fit into limit bytes, but
// at least one. It splits a pack that is larger than that.
func (q *Queue) take(dst []Item, limit int, now time.Time) []Item {
	for first := true; ; first = false {
		q.expire(now)
		if len(q.items) == 0 {
			return dst
		}
		if first && q.items[0].pack.count > 0 && q.items[0].Size() > limit {
			q.pushFront(q.Pop().unpack())
		}
		limit -= q.items[0].Size()
		if limit < 0 && !first {
			return dst
		}
		dst = append(dst, q.Pop())
	}
}
