package live

import (
	"time"

	"petiole/internal/broker"
	"petiole/internal/subject"
	"petiole/sync/carrier"
	"petiole/sync/live/traffic"
)

// The bulk lane is the low-priority lane that carries consumers' deliveries and status messages.
// Unlike other live messages, these are not dropped when they have waited too long. Instead the
// consumers pause while the lane's queue is long. A consumer that delivers through a live entry
// uses this lane too, unless the entry is a broadcast or has high priority. It then pauses for the
// entry's lane in the same way.

// Limits, in bytes, of the queues in which consumers' deliveries wait to be sent.
const (
	// maxBulkQueued is for the queue of one link. It is far above maxPauseAt, because a consumer in
	// another cluster, or on an older node, pauses only after the buffers on its way have filled.
	maxBulkQueued = 64 << 20
	minPauseAt    = 32 << 10
	maxPauseAt    = 2 << 20
)

// bulkWait is the longest time that a consumer's delivery should wait in the queue before it is
// sent.
const bulkWait = 2 * time.Second

const dropBulkFull = "more than 64 MiB of deliveries were waiting for the line; use flow control or smaller batches"

// nextPauseAt adapts the queue size at which consumers pause to the speed of the network, and
// returns the new value. waited is how long the oldest message has been in the queue, and queued is
// the queue's current size in bytes.
func nextPauseAt(pauseAt, queued int, waited time.Duration) int {
	switch {
	case waited > bulkWait:
		return max(pauseAt/2, minPauseAt)
	case waited < bulkWait/4 && queued > pauseAt/2:
		return min(pauseAt+traffic.PartSize, maxPauseAt)
	}
	return pauseAt
}

// congested implements [broker.LeafOptions.Congested]. If a consumer that delivers to the subject
// to must pause, it returns a channel that is closed when the consumer may continue. Otherwise it
// returns nil.
func (l *Link) congested(to []byte) <-chan struct{} {
	var r traffic.Route
	l.routeBySubject(&broker.LeafMsg{To: to}, &r)
	if r.Refused == refusedRevoked || l.restarts.stalls(to, time.Now()) { // the consumer keeps its messages, and asks again
		return l.s.Context().Done()
	}
	if r.Refused != "" || r.Entry == nil && r.Urgency != carrier.UrgencyBulk {
		return nil
	}
	if back := l.whileSilent(); back != nil {
		return back
	}
	charged := r.Urgency
	if charged == carrier.UrgencyLive && r.Delivery { // a broadcast's deliveries only borrow the live lane
		charged = carrier.UrgencyBulk
	}
	if changed := l.s.Window().Stopped(charged); changed != nil {
		return changed
	}
	if parked := l.whileParked(to); parked != nil && r.Urgency == carrier.UrgencyBulk {
		return parked
	}
	return l.backlog(r.Urgency)
}

// whileSilent returns nil if the peer answers. Otherwise it returns a channel that is closed when that may
// have changed.
func (l *Link) whileSilent() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.away.Load() {
		return nil
	}
	return l.progress.wait()
}

// backlog returns nil if the lane's queue is short. Otherwise it returns a channel that is closed
// when the queue is short again.
func (l *Link) backlog(u carrier.Urgency) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	ln := l.lanes[u]
	if ln == nil || ln.bytes <= ln.pauseAt {
		return nil
	}
	return ln.consumers.wait()
}

// crowded implements [broker.LeafOptions.Crowded].
func (l *Link) crowded() <-chan struct{} {
	ln := l.crowdedLane.Load()
	if ln == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if !ln.isCrowded(time.Now()) {
		l.crowdedLane.Store(nil)
		return nil
	}
	return ln.publishers.wait()
}

// pace updates the queue size at which consumers pause. The lane's writer calls it before it takes
// messages from the queue. The caller holds the link's mu.
func (ln *lane) pace(now time.Time) {
	if len(ln.items) > 0 {
		ln.pauseAt = nextPauseAt(ln.pauseAt, ln.bytes, now.Sub(ln.items[0].since))
	}
}

// resume wakes the consumers and publishers if the queue is short again. The caller holds the link's mu.
func (ln *lane) resume() {
	if ln.bytes <= ln.pauseAt {
		ln.consumers.wake()
	}
	if ln.bytes <= crowdedAt {
		ln.publishers.wake()
	}
}

// signal wakes the goroutines that wait for a change. The lock of the changing state guards it.
type signal struct{ c chan struct{} }

// wait returns a channel that the next call of wake closes.
func (s *signal) wait() <-chan struct{} {
	if s.c == nil {
		s.c = make(chan struct{})
	}
	return s.c
}

func (s *signal) wake() {
	if s.c != nil {
		close(s.c)
		s.c = nil
	}
}

// discardDeliveries removes the queued deliveries for a subject, which may have wildcards. The peer
// has no subscriber for them any more, or no right to them.
func (l *Link) discardDeliveries(to string) {
	l.discardParked(to)
	l.mu.Lock()
	defer l.mu.Unlock()
	ln := l.lanes[carrier.UrgencyBulk]
	if ln == nil {
		return
	}
	for _, m := range ln.extract(func(m *queued) bool { return subject.Matches(to, m.msg.Target()) }) {
		m.route.Tally.Unwanted()
	}
	ln.resume()
}
