package live

import (
	"context"
	"slices"
	"time"

	"petiole/sync/carrier"
	"petiole/sync/frame"
)

// A handover has seconds, and a large message may need minutes. So both ends first drain: they finish the
// large messages that they have begun, and begin no more. Small messages and high priority go on.

// drainTopic is the edge's request to drain, and its notice that the connection stays after all.
const drainTopic = "live.drain"

// Drain waits until neither end sends a large message, and reports false if ctx ends first. Further
// ones wait until the connection ends, or until the caller calls resume.
func (e *Edge) Drain(ctx context.Context) (drained bool, resume func()) {
	l := e.Link()
	if l == nil || l.Leaf() == nil || l.Away() || !l.s.Has(frame.FeatureLiveChanges) {
		return true, func() {}
	}
	ctx, cancel := l.whilePresent(ctx)
	defer cancel()
	l.beginDrain()
	l.wrote()
	_, _ = l.s.Request(ctx, drainTopic, nil) // an older hub refuses, and may lose its large message
	return l.awaitDrain(ctx) && ctx.Err() == nil, func() {
		l.endDrain(nil)
		l.s.Notify(drainTopic, nil)
	}
}

// onDrain answers the edge's request to drain.
func (l *Link) onDrain(ctx context.Context, _ string, _ []byte) ([]byte, error) {
	l.beginDrain()
	if !l.awaitDrain(ctx) {
		return nil, context.Cause(ctx)
	}
	return nil, nil
}

func (l *Link) beginDrain() {
	line := l.s.Window().PerSecond()
	l.mu.Lock()
	defer l.mu.Unlock()
	if line > 0 {
		l.drainAbove = max(batchSeconds*line, minBatch)
	}
}

func (l *Link) awaitDrain(ctx context.Context) bool {
	return l.until(ctx, func() bool { return !l.sendsLarge() })
}

// endDrain restarts the lanes that wait with a large message.
func (l *Link) endDrain([]byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.drainAbove = 0
	for u, ln := range l.lanes {
		if ln != nil && len(ln.items) > 0 && carrier.Urgency(u) != parkedLane {
			l.startWriter(ln, time.Now())
		}
	}
}

// sendsLarge reports whether a drain must wait for a writer. The caller holds mu.
func (l *Link) sendsLarge() bool {
	return l.drainAbove > 0 && slices.ContainsFunc(l.lanes[:], func(ln *lane) bool { return ln != nil && ln.takenBytes > l.drainAbove })
}

// batchLimit returns the size of the lane's next batch, or 0 if its first message must wait for the end of a
// drain. A message that can expire does not wait while another lane delays the drain. The caller holds mu.
func (l *Link) batchLimit(ln *lane) int {
	size := ln.effort.batchSize()
	switch {
	case l.drainAbove == 0, ln.urgency == carrier.UrgencyLiveHigh, ln.urgency == carrier.UrgencyLive && l.sendsLarge():
		return size
	case len(ln.items) > 0 && ln.items[0].msg.Size()+queuedOverhead > l.drainAbove:
		return 0
	}
	return min(size, l.drainAbove)
}
