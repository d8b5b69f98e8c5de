package routes

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"petiole/hub/cluster/peering"
)

var (
	// ErrNotSent means that a call has not reached the service. It is safe to retry the call.
	ErrNotSent = peering.ErrNotSent
	// ErrUnknown means that a call got no response. The service may or may not have acted on it.
	ErrUnknown = peering.ErrUnknown
)

// RemoteError carries the text of the error that a service has returned.
type RemoteError = peering.RemoteError

// maxPendingFrames is the number of unsent bytes on the Control or Entries connection above which
// Send drops frames.
const maxPendingFrames = 32 << 20

// Send queues a copy of frame on the Control or Entries connection to a node, and never blocks. It
// reports false if the node is not up or has too large a backlog.
func (m *Mesh) Send(node string, lane Lane, frame []byte) bool {
	n := m.peer(node)
	return n != nil && len(frame) <= peering.MaxContent && n.out[lane].Push(maxPendingFrames, peering.TypeOpaque, frame)
}

// OnFrame registers the handler for the frames that other nodes pass to [Mesh.Send]. frame is valid
// only during the call. While fn blocks, only the one connection that the frame came on waits.
func (m *Mesh) OnFrame(fn func(from string, lane Lane, frame []byte)) { m.onFrame = fn }

// OnIdle registers a function that is called when a connection for log entries (an Entries lane) is
// about to wait for input. The function may block, like the handler of OnFrame.
func (m *Mesh) OnIdle(fn func()) { m.onIdle = fn }

// Serve registers a service. Calls run concurrently, in no order, and may retain req. ctx has the
// caller's deadline, and ends when the caller cancels or disconnects.
func (m *Mesh) Serve(service string, fn func(ctx context.Context, from string, req []byte) ([]byte, error)) {
	m.services.Add(service, fn)
}

// Call calls a service on a node, which may be this one. Request and response each arrive after all
// subscription changes that their sender made before. An error is ErrNotSent, ErrUnknown or a
// *RemoteError.
func (m *Mesh) Call(ctx context.Context, node, service string, req []byte) ([]byte, error) {
	if node == m.o.Name {
		return m.services.Call(ctx, node, service, req)
	}
	n, up := m.reach(node)
	if up == nil {
		return nil, notConnected(node)
	}
	return n.calls.CallWhile(ctx, up, service, req)
}

// reach returns a node, and a context that ends when the node goes down. The context is nil if the
// node is not up.
func (m *Mesh) reach(name string) (*node, context.Context) {
	n := m.peer(name)
	if n == nil {
		return nil, nil
	}
	return n, n.whileUp()
}

// barrier waits until this node and the other one know each other's current subscriptions, or until
// the other node is down.
func (n *node) barrier(ctx context.Context) error {
	up := n.whileUp()
	if up == nil {
		return nil
	}
	return n.calls.BarrierWhile(ctx, up)
}

func notConnected(node string) error {
	return fmt.Errorf("%w: node %q is not connected", ErrNotSent, node)
}

// Settle waits until every connected node knows this node's current subscriptions, or is gone. A
// node that does not respond delays Settle by up to Timing.Silence.
func (m *Mesh) Settle(ctx context.Context) error {
	all := m.connected()
	errs := make([]error, len(all))
	var wg sync.WaitGroup
	for i, n := range all {
		if !n.complete() { // skip a node that is still connecting: it gets all subscriptions before it sees this node come up
			continue
		}
		wg.Go(func() { errs[i] = n.barrier(ctx) })
	}
	wg.Wait()
	return errors.Join(errs...)
}
