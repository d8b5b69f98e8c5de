package routes

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"petiole/hub/cluster/peering"
	"petiole/internal/nats/broker"
)

// Messages and calls use different connections. So a node that must know when another's messages have
// arrived asks it to send a sync point after them.

// syncPoints holds the sync points that a node has been asked for, and that have not arrived.
type syncPoints struct {
	awaited atomic.Bool // asked is not empty

	mu     sync.Mutex
	asked  []syncPoint               // oldest first
	leaves map[*broker.Leaf]struct{} // those in asked
}

type syncPoint struct {
	arrived chan struct{}
	leaf    *broker.Leaf // it gets no message that precedes the sync point; may be nil
}

// SettleMessages is like [Mesh.Settle]. It also waits until this node has delivered to its subscribers
// what the other nodes had sent before they knew the current subscriptions. It returns an error for a
// node that is silent and may yet send its messages.
func (m *Mesh) SettleMessages(ctx context.Context) error {
	all := m.connected()
	errs := make([]error, len(all))
	var wg sync.WaitGroup
	for i, n := range all {
		if up := n.whileUp(); up != nil {
			wg.Go(func() { errs[i] = n.awaitSyncPoint(ctx, up) })
		} else {
			errs[i] = n.silentError()
		}
	}
	wg.Wait()
	return errors.Join(errs...)
}

// SkipEarlier keeps from a new leaf the messages that the other nodes have sent so far. A stalled route may still
// hold some that the leaf's edge has sent or got through another node. Call it before the edge subscribes.
func (m *Mesh) SkipEarlier(leaf *broker.Leaf) {
	for _, n := range m.connected() {
		n.askForSyncPoint(leaf)
	}
}

// askForSyncPoint returns a channel that the sync point closes. The request arrives in order with
// this node's subscriptions. leaf may be nil.
func (n *node) askForSyncPoint(leaf *broker.Leaf) <-chan struct{} {
	k, asked := &n.syncPoints, syncPoint{make(chan struct{}), leaf}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.leaves == nil {
		k.leaves = map[*broker.Leaf]struct{}{}
	}
	k.asked, k.leaves[leaf] = append(k.asked, asked), struct{}{}
	k.awaited.Store(true)
	n.out[calls].Send(peering.TypeMark, nil)
	return asked.arrived
}

// awaitSyncPoint asks for a sync point, and waits for it.
func (n *node) awaitSyncPoint(ctx, up context.Context) error {
	arrived := n.askForSyncPoint(nil)
	select {
	case <-arrived:
	case <-up.Done():
		return n.silentError()
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

// silentError returns the result of SettleMessages for a node that is not up.
func (n *node) silentError() error {
	if n.Gone() { // the route has counted what it has dropped
		return nil
	}
	return notConnected(n.hello.Name)
}

// arrived ends the wait for the oldest sync point.
func (k *syncPoints) arrived() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.asked) == 0 {
		return
	}
	close(k.asked[0].arrived)
	delete(k.leaves, k.asked[0].leaf)
	k.asked[0] = syncPoint{}
	k.asked = k.asked[1:]
	k.awaited.Store(len(k.asked) > 0)
}

// predates implements [broker.Forwarded.Predates].
func (k *syncPoints) predates(leaf *broker.Leaf) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, waits := k.leaves[leaf]
	return waits
}
