package lanes

import (
	"context"
	"time"

	"petiole/sync/transport"
)

// BeginDrain makes the lanes begin no more large messages.
func (s *Set) BeginDrain() {
	line := s.session.Window().PerSecond()
	s.mu.Lock()
	defer s.mu.Unlock()
	if line > 0 {
		s.drainAbove = max(batchSeconds*line, minBatch)
	}
}

// AwaitDrain waits until no lane sends a large message. It reports false if ctx ends first.
func (s *Set) AwaitDrain(ctx context.Context) bool {
	return s.progress.Until(ctx, &s.mu, func() bool { return !s.sendsLarge() })
}

// EndDrain restarts the lanes that wait with a large message.
func (s *Set) EndDrain() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drainAbove = 0
	for u, ln := range s.lanes {
		if ln != nil && len(ln.items) > 0 && transport.Urgency(u) != parkedLane {
			s.startWriter(ln, time.Now())
		}
	}
}

// sendsLarge reports whether a drain must wait for a writer. The caller holds mu.
func (s *Set) sendsLarge() bool {
	return s.drainAbove > 0 && s.anyLane(func(ln *lane) bool { return ln.takenBytes > s.drainAbove })
}

// batchLimit returns the size of the lane's next batch, or 0 if its first message must wait for the end of a
// drain. A message that can expire does not wait while another lane delays the drain. The caller holds mu.
func (s *Set) batchLimit(ln *lane) int {
	size := ln.effort.batchSize()
	switch {
	case s.drainAbove == 0, ln.urgency == transport.UrgencyLiveHigh, ln.urgency == transport.UrgencyLive && s.sendsLarge():
		return size
	case len(ln.items) > 0 && ln.items[0].Msg.Size()+QueuedOverhead > s.drainAbove:
		return 0
	}
	return min(size, s.drainAbove)
}
