package routes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"petiole/hub/cluster/peering"
)

// A node that falls silent counts as down for watchers, frames, calls and streams. Its session
// stays until the write deadline, and keeps its queued messages. When the node sends again, both
// ends exchange TypeResume. Each end then sees the other go down and come up, as after a new
// connection.
//
// The reader of the control lane makes all these changes.

// presence is one period in which a node is up.
type presence struct {
	ctx      context.Context // ends when the node goes down
	cancel   context.CancelCauseFunc
	reported chan struct{} // closed when the watchers have seen the node come up
}

var errMissed = errors.New("it has not heard this node for a while")

// nextPresence prepares the context and the channel for the next period in which the node is up.
func (n *node) nextPresence() {
	p := &presence{reported: make(chan struct{})}
	p.ctx, p.cancel = context.WithCancelCause(n.ctx)
	n.presence.Store(p)
}

// reported returns a channel that is closed once the watchers have seen the node come up.
func (n *node) reported() <-chan struct{} { return n.presence.Load().reported }

// whileUp returns a context that ends when the node goes down, or nil if it is silent.
func (n *node) whileUp() context.Context {
	if p := n.presence.Load(); !n.Silent() {
		return p.ctx
	}
	return nil
}

// grace returns how long a connection is kept open after it has fallen silent.
func (n *node) grace() time.Duration {
	return n.m.o.Timing.Grace(n.m.o.Broker.WriteDeadline())
}

// onSilence implements [peering.Session.Silent] for the control lane.
func (n *node) onSilence() time.Duration {
	grace := n.grace()
	if grace <= 0 || !n.suspend(fmt.Errorf("it has been silent for %v", n.m.o.Timing.Silence)) {
		return 0
	}
	return grace
}

// suspend reports the other node as down, but keeps its connections. It returns false if the node
// was never up.
func (n *node) suspend(why error) bool {
	n.m.mu.Lock()
	defer n.m.mu.Unlock()
	if n.m.peer(n.hello.Name) == n {
		n.SetSilent(true)
		n.presence.Load().cancel(why)
		n.m.publishLocked(n, false)
		n.nextPresence()
	}
	return n.Silent()
}

// greet sends this end's TypeResume frame, once for each time that the other node has counted as
// down.
func (n *node) greet() {
	if !n.greeted {
		n.greeted = true
		n.out[Control].Send(peering.TypeResume, n.m.hello(Control, "").Opaque)
	}
}

// onResume handles the other end's TypeResume.
func (n *node) onResume(opaque []byte) error {
	if !n.suspend(errMissed) {
		return errMissed
	}
	n.greet()
	opaque = bytes.Clone(opaque)
	n.opaque.Store(&opaque)
	n.greeted = false
	n.SetSilent(false)
	n.m.markUp(n)
	return nil
}
