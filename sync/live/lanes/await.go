package lanes

import (
	"context"
	"time"

	"petiole/sync/priority"
)

// AwaitWriters waits until no lane has a writer. It reports false if ctx ends first.
func (s *Set) AwaitWriters(ctx context.Context) bool {
	return s.progress.Until(ctx, &s.mu, func() bool {
		return !s.anyLane(func(ln *lane) bool { return ln.writing })
	})
}

// AwaitQueued waits until the live messages that are queued now have been sent or dropped. It reports
// false if the session ends first.
func (s *Set) AwaitQueued() bool {
	now := time.Now()
	return s.progress.Until(s.session.Context(), &s.mu, func() bool {
		return !s.anyLane(func(ln *lane) bool {
			return !isBulk(ln.urgency) && ln.writing && !ln.taken.After(now)
		})
	})
}

// WhileWriting returns a channel that is closed when the writer of a lane stops. It returns nil if no lane
// of live messages has a writer.
func (s *Set) WhileWriting() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, ln := range s.lanes {
		if ln != nil && ln.writing && !isBulk(ln.urgency) {
			return ln.idle.Wait()
		}
	}
	return nil
}

// Writing reports whether a lane has a writer, apart from those that the budget has stopped.
func (s *Set) Writing(stopped priority.Set) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.anyLane(func(ln *lane) bool { return ln.writing && !stopped.Has(ln.urgency) })
}

// Stalled reports whether the line has taken nothing from a writer for a second.
func (s *Set) Stalled() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.anyLane(func(ln *lane) bool { return ln.writing && time.Since(ln.moved) > time.Second })
}
