package mesh

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"

	"petiole/hub/internal/peering"
)

// Messages and calls use different connections. So a node that must know when another's messages have
// arrived asks it to send a mark after them.

const markService = "mesh.mark"

// SettleMessages is like [Mesh.Settle]. It also waits until this node has delivered to its subscribers
// what the other nodes had sent before they knew the current subscriptions. It returns an error for a
// node of an older version, and for one that is silent and may yet send its messages.
func (m *Mesh) SettleMessages(ctx context.Context) error {
	all := m.connected()
	errs := make([]error, len(all))
	var wg sync.WaitGroup
	for i, n := range all {
		if up := n.whileUp(); up != nil {
			wg.Go(func() { errs[i] = n.awaitMark(ctx, up) })
		} else {
			errs[i] = n.silentError()
		}
	}
	wg.Wait()
	return errors.Join(errs...)
}

// awaitMark asks for a mark, and waits for it. The request arrives after this node's subscriptions.
func (n *node) awaitMark(ctx, up context.Context) error {
	mark, arrived := binary.AppendUvarint(nil, n.lastMark.Add(1)), make(chan struct{})
	n.marks.Store(string(mark), arrived)
	defer n.marks.Delete(string(mark))
	if _, err := n.calls.CallWhile(ctx, up, markService, mark); err != nil && up.Err() == nil {
		return err
	}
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

func (m *Mesh) serveMark(_ context.Context, from string, mark []byte) ([]byte, error) {
	n, _ := m.reach(from)
	if n == nil {
		return nil, notConnected(from)
	}
	n.out[messages].Send(peering.TypeMark, mark)
	return nil, nil
}

func (n *node) onMark(mark []byte) {
	if arrived, ok := n.marks.LoadAndDelete(string(mark)); ok {
		close(arrived.(chan struct{}))
	}
}
