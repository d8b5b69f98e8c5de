package live

import (
	"context"
	"slices"
	"time"

	"petiole/internal/fleet/plan"
)

// This file lets an edge wait for the link, so that what it publishes as it starts or stops can reach
// the hub.

// AwaitInterest waits until the hub has announced its subscriptions for the first time, or ctx ends. It
// does not wait if the edge has no live subject that goes up.
func (e *Edge) AwaitInterest(ctx context.Context) {
	if settings, _ := e.current(); slices.ContainsFunc(settings.Live, plan.Live.IsUp) {
		select {
		case <-e.interested:
		case <-ctx.Done():
		}
	}
}

// checkInterest ends the wait of [Edge.AwaitInterest] if the hub has answered for each entry that goes
// up. The caller holds l.work.
func (e *Edge) checkInterest(l *Link) {
	if !l.knowsInterest() {
		return
	}
	e.interestOnce.Do(func() { close(e.interested) })
}

// Flush waits until the queued live messages are written and a round trip has followed them, or ctx ends.
// The hub does not acknowledge live messages, so a lost packet may still lose them.
func (e *Edge) Flush(ctx context.Context) {
	l := e.Link()
	if l == nil || len(l.table().outbound) == 0 || l.Away() {
		return
	}
	for idle := l.whileWriting(); idle != nil; idle = l.whileWriting() {
		select {
		case <-idle:
		case <-l.s.Context().Done():
			return
		case <-ctx.Done():
			return
		}
	}
	l.mqtt.retained.Flush(ctx)
	_, _ = l.s.Request(ctx, topic, nil) // any answer will do, also the refusal of an older hub
}

// whileWriting returns a channel that is closed when the writer of a lane stops. It returns nil if no lane
// of live messages has a writer.
func (l *Link) whileWriting() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, ln := range l.lanes {
		if ln != nil && ln.writing && !isBulk(ln.urgency) {
			return ln.idle.wait()
		}
	}
	return nil
}

// awaitQueued waits until the live messages that are queued now have been sent or dropped. It reports
// false if the session ends first.
func (l *Link) awaitQueued() bool {
	now := time.Now()
	return l.until(l.s.Context(), func() bool {
		return !slices.ContainsFunc(l.lanes[:], func(ln *lane) bool {
			return ln != nil && !isBulk(ln.urgency) && ln.writing && !ln.taken.After(now)
		})
	})
}
