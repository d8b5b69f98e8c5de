package lanes

import (
	"time"

	"petiole/internal/base/subject"
	"petiole/sync/live/traffic"
	"petiole/sync/transport"
)

// The bulk lane is the low-priority lane that carries consumers' deliveries and status messages.
// Unlike other live messages, these are not dropped when they have waited too long. Instead the
// consumers pause while the lane's queue is long. A consumer that delivers through a live entry
// uses this lane too, unless the entry is a broadcast or has high priority. It then pauses for the
// entry's lane in the same way.

// Limits, in bytes, of the queues in which consumers' deliveries wait to be sent.
const (
	// MaxBulkQueued is for the queue of one link. It is far above MaxPauseAt, because a consumer in
	// another cluster pauses only after the buffers on its way have filled.
	MaxBulkQueued = 64 << 20
	minPauseAt    = 32 << 10
	MaxPauseAt    = 2 << 20
)

// bulkWait is the longest time that a consumer's delivery should wait in the queue before it is
// sent.
const bulkWait = 2 * time.Second

// DropBulkFull is the reason for the drops beyond MaxBulkQueued.
const DropBulkFull = "more than 64 MiB of deliveries were waiting for the line; use flow control or smaller batches"

// nextPauseAt adapts the queue size at which consumers pause to the speed of the network, and
// returns the new value. waited is how long the oldest message has been in the queue, and queued is
// the queue's current size in bytes.
func nextPauseAt(pauseAt, queued int, waited time.Duration) int {
	switch {
	case waited > bulkWait:
		return max(pauseAt/2, minPauseAt)
	case waited < bulkWait/4 && queued > pauseAt/2:
		return min(pauseAt+traffic.PartSize, MaxPauseAt)
	}
	return pauseAt
}

// Backlog returns nil if the lane's queue is short. Otherwise it returns a channel that is closed
// when the queue is short again.
func (s *Set) Backlog(u transport.Urgency) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	ln := s.lanes[u]
	if ln == nil || ln.bytes <= ln.pauseAt {
		return nil
	}
	return ln.consumers.Wait()
}

// Crowded implements [broker.LeafOptions.Crowded].
func (s *Set) Crowded() <-chan struct{} {
	ln := s.crowdedLane.Load()
	if ln == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !ln.isCrowded(time.Now()) {
		s.crowdedLane.Store(nil)
		return nil
	}
	return ln.publishers.Wait()
}

// pace updates the queue size at which consumers pause. The lane's writer calls it before it takes
// messages from the queue. The caller holds Set.mu.
func (ln *lane) pace(now time.Time) {
	if len(ln.items) > 0 {
		ln.pauseAt = nextPauseAt(ln.pauseAt, ln.bytes, now.Sub(ln.items[0].Since))
	}
}

// resume wakes the consumers and publishers if the queue is short again. The caller holds Set.mu.
func (ln *lane) resume() {
	if ln.bytes <= ln.pauseAt {
		ln.consumers.Wake()
	}
	if ln.bytes <= crowdedAt {
		ln.publishers.Wake()
	}
}

// DiscardDeliveries removes the queued deliveries for a subject, which may have wildcards. The peer
// has no subscriber for them any more, or no right to them.
func (s *Set) DiscardDeliveries(to string) {
	s.discardParked(to)
	s.mu.Lock()
	defer s.mu.Unlock()
	ln := s.lanes[transport.UrgencyBulk]
	if ln == nil {
		return
	}
	for _, m := range ln.extract(func(m *Item) bool { return subject.Matches(to, m.Msg.Target()) }) {
		m.Route.Tally.Unwanted()
	}
	ln.resume()
}
