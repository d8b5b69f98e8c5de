package domain

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/nats/broker"
	"petiole/sync/live/traffic"
)

// When the link drops a delivery that is too large, the client of an ordered consumer sees the gap at the
// next one. It creates a consumer that begins at the dropped message, and would so fetch the later messages
// without end. The link stalls such a consumer. Its client then tries again only after a heartbeat.

// Limits of [Restarts].
const (
	RestartStall = 30 * time.Second // longer than clients wait for a heartbeat
	maxTooLarge  = 64
)

// Restarts finds the consumers that begin at a message which the link has dropped before. It is safe for
// concurrent use, and does no I/O.
type Restarts struct {
	any atomic.Bool // a consumer has been stalled

	mu       sync.Mutex
	tooLarge []string             // stream and sequence of the latest dropped deliveries
	stalled  map[string]time.Time // by deliver subject, when the stall ends
}

// NoteTooLarge records a message that the link drops for its size.
func (r *Restarts) NoteTooLarge(m *broker.LeafMsg, now time.Time) {
	if len(m.To) == 0 || !traffic.HasPrefix(broker.InnerReply(m.Reply), ackPrefix) {
		return
	}
	ack := strings.Split(string(m.Reply), ".")
	if len(ack) < 9 {
		return
	}
	ack = ack[len(ack)-7:] // stream, consumer, deliveries, stream sequence, consumer sequence, time, pending
	id, isFirst := ack[0]+" "+ack[3], ack[4] == "1"
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case !slices.Contains(r.tooLarge, id):
		r.tooLarge = append(r.tooLarge[max(len(r.tooLarge)+1-maxTooLarge, 0):], id)
	case isFirst:
		if r.stalled == nil {
			r.stalled = map[string]time.Time{}
		}
		maps.DeleteFunc(r.stalled, func(_ string, until time.Time) bool { return !now.Before(until) })
		r.stalled[string(m.To)] = now.Add(RestartStall)
		r.any.Store(true)
	}
}

// Stalls reports whether the consumer with that deliver subject must pause.
func (r *Restarts) Stalls(to []byte, now time.Time) bool {
	if !r.any.Load() {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return now.Before(r.stalled[string(to)])
}
