package live

import (
	"context"
	"slices"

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
	for idle := l.lanes.WhileWriting(); idle != nil; idle = l.lanes.WhileWriting() {
		select {
		case <-idle:
		case <-l.s.Context().Done():
			return
		case <-ctx.Done():
			return
		}
	}
	l.mqtt.retained.Flush(ctx)
	_, _ = l.s.Request(ctx, topic, nil) // any answer will do
}
