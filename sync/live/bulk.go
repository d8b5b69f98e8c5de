package live

import (
	"slices"
	"time"

	"petiole/sync/carrier"
)

// The bulk lane carries the deliveries of consumers and their status messages. They do not expire.
// Instead the consumers pause while the queue is long.

// Limits of the bulk queues, in bytes.
const (
	maxBulkQueued = 8 << 20   // of one link; a larger message may wait alone
	maxBulkTotal  = 256 << 20 // of all links of a hub's node
	minPauseAt    = 32 << 10
	maxPauseAt    = 2 << 20
)

// bulkWait is the longest time that a delivery should wait for the line.
const bulkWait = 2 * time.Second

const (
	dropBulkFull  = "more than 8 MiB of deliveries were waiting for the line; use flow control or smaller batches"
	dropBulkTotal = "more than 256 MiB of deliveries were waiting for all edges, and most of them for this one"
)

// nextPauseAt returns the size of the queue at which consumers pause. It follows the speed of the
// line. queued is the size when the writer took a message, which had waited for so long.
func nextPauseAt(pauseAt, queued int, waited time.Duration) int {
	switch {
	case waited > bulkWait:
		return max(pauseAt/2, minPauseAt)
	case waited < bulkWait/4 && queued > pauseAt/2:
		return min(pauseAt+partSize, maxPauseAt)
	}
	return pauseAt
}

// congested is the link's [broker.LeafOptions.Congested].
func (l *Link) congested(to []byte) <-chan struct{} {
	if len(to) <= len(l.replyPrefix) || !hasPrefix(to, l.replyPrefix) || answerUrgency(to[len(l.replyPrefix):]) != carrier.UrgencyBulk {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	ln := l.lanes[carrier.UrgencyBulk]
	if ln == nil || ln.bytes <= ln.pauseAt {
		return nil
	}
	if ln.short == nil {
		ln.short = make(chan struct{})
	}
	return ln.short
}

// pace adapts a bulk lane before its writer takes messages. The caller holds the link's mu.
func (ln *lane) pace(now time.Time) {
	if ln.bulk && len(ln.items) > 0 {
		ln.pauseAt = nextPauseAt(ln.pauseAt, ln.bytes, now.Sub(ln.items[0].since))
	}
}

// resume wakes the consumers if the queue is short again. The caller holds the link's mu.
func (ln *lane) resume() {
	if ln.short != nil && ln.bytes <= ln.pauseAt {
		close(ln.short)
		ln.short = nil
	}
}

// discardDeliveries removes the waiting deliveries for a subject that has lost its subscriber.
func (l *Link) discardDeliveries(to string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	ln := l.lanes[carrier.UrgencyBulk]
	if ln == nil {
		return
	}
	ln.items = slices.DeleteFunc(ln.items, func(m queued) bool {
		gone := string(m.msg.Target()) == to
		if gone {
			ln.count(-m.size())
		}
		return gone
	})
	ln.resume()
}

// shed drops the longest bulk queues while all together exceed their limit.
func (h *Hub) shed() {
	if h.bulk.Load() <= h.maxBulk || !h.shedding.TryLock() {
		return
	}
	defer h.shedding.Unlock()
	for links := h.all(); h.bulk.Load() > h.maxBulk; {
		var longest *Link
		most := 0
		for _, l := range links {
			l.mu.Lock()
			if ln := l.lanes[carrier.UrgencyBulk]; ln != nil && ln.bytes > most {
				longest, most = l, ln.bytes
			}
			l.mu.Unlock()
		}
		if longest == nil {
			return
		}
		longest.mu.Lock()
		ln := longest.lanes[carrier.UrgencyBulk]
		ln.discard(dropBulkTotal, time.Now())
		ln.resume()
		longest.mu.Unlock()
	}
}
