package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"petiole/internal/config"
)

const (
	slowRelink     = 10 * time.Second // a longer restart of the link is logged
	relinkPatience = time.Second      // how long the status waits for a restart of the link
)

// holdWrites calls [Hooks.HoldWrites].
func (n *Node) holdWrites() (release func()) {
	if n.hooks.HoldWrites == nil {
		return func() {}
	}
	return n.hooks.HoldWrites()
}

// linkSlot holds one of a node's two links. Its value is nil if none is configured, and during a restart.
type linkSlot struct {
	atomic.Pointer[Link]
	start     func() (*Link, error)         // nil if the program has no such link
	restarted atomic.Pointer[chan struct{}] // is closed when the latest restart has ended
}

// open starts the link.
func (s *linkSlot) open() error {
	if s.start == nil {
		return nil
	}
	link, err := s.start()
	s.Store(link)
	return err
}

// await returns the link, or nil. It waits a moment for one that restarts, and ok is false if that
// was in vain.
func (s *linkSlot) await() (link *Link, ok bool) {
	link = s.Load()
	done := s.restarted.Load()
	if link != nil || done == nil {
		return link, true
	}
	select {
	case <-*done:
		return s.Load(), true
	case <-time.After(relinkPatience):
		return nil, false
	}
}

// links returns the running links. The listener comes first.
func (n *Node) links() []*Link { return present(n.listener.Load(), n.uplink.Load()) }

func present(links ...*Link) []*Link {
	return slices.DeleteFunc(links, func(l *Link) bool { return l == nil })
}

// takesEdges reports whether the program can have edges. Its uplink is then that of a site.
func (n *Node) takesEdges() bool { return n.listener.start != nil }

// Uplink returns the link to the node's hub, or nil.
func (n *Node) Uplink() *Link { return n.uplink.Load() }

// RestartLink restarts the link to the node's hub, unless the node is stopping.
func (n *Node) RestartLink() error {
	return n.Reconfigure(func() error { return n.RelinkLocked(n.Config()) })
}

// RestartListener is like RestartLink, for the link to a hub's edges.
func (n *Node) RestartListener() error {
	return n.Reconfigure(func() error { return n.relink(&n.listener, n.Config()) })
}

// RelinkLocked makes next the node's configuration and restarts the link to its hub with it. On failure it restores
// the previous configuration and link. Call it within [Node.Reconfigure].
func (n *Node) RelinkLocked(next *config.Config) error { return n.relink(&n.uplink, next) }

func (n *Node) relink(slot *linkSlot, next *config.Config) error {
	if slot.start == nil {
		return nil
	}
	defer n.holdWrites()()
	done := make(chan struct{})
	slot.restarted.Store(&done)
	defer close(done)
	cur := n.conf.Load()
	if old := slot.Swap(nil); old != nil {
		if err := n.closeForRestart(old, next); err != nil {
			return err
		}
	}
	n.conf.Store(next)
	err := slot.open()
	if err != nil {
		n.conf.Store(cur)
		if back := slot.open(); back != nil {
			n.Log.Error("the link is down: the previous configuration no longer works either; correct the configuration and reload it", "error", back)
		}
	}
	return err
}

// closeForRestart closes a link that another one follows. A slow disk delays that, so only a stop
// of the node ends the wait.
func (n *Node) closeForRestart(link *Link, next *config.Config) error {
	if link.Suspend != nil {
		link.Suspend(n.relinking, next)
	}
	warning := time.AfterFunc(slowRelink, func() {
		n.Log.Warn("the link restarts, and still waits for its last writes; check the disk")
	})
	defer warning.Stop()
	err := link.Close(n.relinking)
	if n.relinking.Err() != nil {
		return ErrStopping
	}
	if err != nil { // the link has ended, and the next one continues as after a crash
		n.Log.Warn("the link restarts without having saved its state; check the disk", "error", err)
	}
	return nil
}

// stopLinks closes links at the end of the program. It returns those that have closed in time.
func (n *Node) stopLinks(links ...*Link) (closed []*Link, failed error) {
	for _, link := range present(links...) {
		if err := n.stopLink(link); errors.Is(err, context.DeadlineExceeded) {
			// Only warn: a slow disk or peer must not make Stop fail.
			n.Log.Warn("the link did not close in time; unacknowledged messages will be sent again", "error", err)
		} else {
			closed, failed = append(closed, link), errors.Join(failed, err)
		}
	}
	return closed, failed
}

// stopLink closes the link at the end of the program.
func (n *Node) stopLink(link *Link) error {
	n.sendWills(link)
	if !link.Exports || n.stopPubAcks() {
		call(link.AcksEnded)
	}
	if link.BeforeFinish != nil {
		ctx, cancel := context.WithTimeout(context.Background(), linkTimeout/2)
		defer cancel()
		link.BeforeFinish(ctx)
	}
	if link.Finish != nil {
		ctx, cancel := context.WithTimeout(context.Background(), linkTimeout)
		defer cancel()
		link.Finish(ctx)
	}
	ctx, cancel := context.WithTimeout(context.Background(), linkTimeout)
	defer cancel()
	return link.Close(ctx)
}

// stopPubAcks ends the streams' acknowledgements, and waits until the last messages and wills are durable.
func (n *Node) stopPubAcks() (ok bool) {
	ctx, cancel := context.WithTimeout(context.Background(), linkTimeout)
	defer cancel()
	if err := CloseWithin(ctx, "streams", func() error { return n.Engine.StopAcknowledging(ctx) }); err != nil {
		n.Log.Warn("the last messages were not stored in time, so the hub may not know that they wait; start this edge again to deliver them", "error", err)
		return false
	}
	return true
}

// Edges returns the edges that the link accepts, or nil if it accepts none.
func (n *Node) Edges() Edges {
	if link := n.listener.Load(); link != nil {
		return link.Edges
	}
	return nil
}

// CloseWithin calls closer, and waits until it returns or ctx ends.
func CloseWithin(ctx context.Context, what string, closer func() error) error {
	done := make(chan error, 1)
	go func() { done <- closer() }()
	select {
	case err := <-done:
		if err != nil {
			return fmt.Errorf("close %s: %w", what, err)
		}
		return nil
	case <-ctx.Done():
		return errors.Join(fmt.Errorf("close %s", what), ctx.Err())
	}
}

// ListenError explains why listening on addr failed, and adds the exit code. setting is the flag or
// key that changes the address.
func ListenError(addr, setting string, err error) error { return listenError(addr, setting, err) }
