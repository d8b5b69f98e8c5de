package mesh

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"petiole/hub/internal/peering"
	"petiole/internal/broker"
)

// Lane is one connection of a session.
type Lane int

// The lanes, in the order in which they are dialled. Only Control and Entries take [Mesh.Send].
const (
	Control Lane = iota
	Entries
	messages
	calls // the last, so that the end of the initial interest completes the session
	lanes

	streamLane Lane = -1 // in the hello of a stream
)

// node is the session with another node. For the broker it is a peer.
type node struct {
	m        *Mesh
	hello    peering.Hello
	token    string          // its name in mapped reply subjects
	target   *peering.Target // nil: the other node has dialled
	since    time.Time
	ctx      context.Context // ends with the session
	cancel   context.CancelCauseFunc
	reported chan struct{} // closed when the watchers have seen the node come up
	leaving  atomic.Bool

	control  *peering.Conn
	attached [lanes]atomic.Bool
	out      [lanes]*peering.Outbox
	calls    *peering.Calls
	tickets  sync.Map // of streams that were asked for: *ticket by name

	feed   peering.Feed // our interest
	fenced uint64       // feed.Sent at the last fence; guarded by out[messages]
	sent   peering.Traffic
	pauses *peering.Pauses

	subs    peering.Subscriptions // its interest
	applied atomic.Uint64         // interest frames
	advance chan struct{}         // signals that applied has grown
	inbox   *peering.Inbox
}

func newNode(m *Mesh, h *peering.Hello, control *peering.Conn, target *peering.Target) *node {
	n := &node{
		m: m, hello: *h, token: peering.Token(h.Name), target: target, since: time.Now(), control: control,
		reported: make(chan struct{}), advance: make(chan struct{}, 1),
	}
	n.ctx, n.cancel = context.WithCancelCause(context.Background())
	n.leaving.Store(h.Leaving)
	for i := range n.out {
		n.out[i] = peering.NewOutbox()
	}
	n.calls = peering.NewCalls(n.ctx, n.out[calls], h.Name, m.services, n.reported)
	n.pauses = peering.NewPauses(n.ctx, m.o.MaxPending, m.o.Timing.Beat)
	n.inbox = peering.NewInbox(n.ctx, peering.InboxOptions{
		Account: m.o.Broker.Account().Named, Deliver: deliver, StreamOf: m.o.StreamOf, MaxPending: m.o.MaxPending, Feedback: n.out[calls],
	})
	n.feed.Out = n.out[calls]
	n.subs.Changed = m.o.Interest.addToCluster
	n.subs.Subscribe = func(k peering.Key) (*broker.PeerSubscription, error) {
		return m.o.Broker.Account().Named(k.Account).SubscribePeerTerm(n, k.Subject, k.Queue, k.Term)
	}
	return n
}

func (n *node) describe() Peer {
	return Peer{Name: n.hello.Name, ID: n.hello.ID, Addr: n.hello.Addr, Hello: n.hello.Opaque, Leaving: n.leaving.Load()}
}

// dialler returns the id of the node that has dialled.
func (n *node) dialler() string {
	if n.target != nil {
		return n.m.o.ID
	}
	return n.hello.ID
}

// complete reports whether all lanes are connected.
func (n *node) complete() bool { return n.attached[lanes-1].Load() }

// end ends the session. The first cause counts.
func (n *node) end(why error) {
	n.cancel(why)
	n.m.part(n)
}

// cause returns why the session has ended, or nil.
func (n *node) cause() error { return context.Cause(n.ctx) }

// await waits for ch, and reports false if the session has ended.
func (n *node) await(ch <-chan struct{}) bool {
	select {
	case <-ch:
	case <-n.ctx.Done():
	}
	return !n.Gone()
}

// serve runs a lane until the session ends.
func (n *node) serve(lane Lane, c *peering.Conn) {
	s := peering.Session{Out: n.out[lane], Timing: n.m.o.Timing, Fail: n.end}
	switch lane {
	case Control, Entries:
		s.Frame = func(t peering.Type, content []byte) error { return n.onFrame(lane, t, content) }
		if lane == Entries {
			s.Idle = n.m.onIdle
		}
	case messages:
		defer n.inbox.Drain()
		s.Frame, s.Idle = n.onMessage, n.inbox.Flush
	case calls:
		finder := peering.NewFinder(n.m.o.Find)
		defer finder.Wait()
		defer n.calls.Wait()
		defer n.subs.Clear()
		defer n.m.o.Interest.local.Follow(&n.feed)()
		if n.m.leaves.Load() { // Leave may have come during the handshake
			n.out[Control].SendJSON(peering.TypeNews, news{Leaving: true})
		}
		s.Frame = func(t peering.Type, content []byte) error { return n.onCall(finder, t, content) }
	}
	c.Serve(n.ctx, s)
}

// onFrame takes a frame of the control or entries lane.
func (n *node) onFrame(lane Lane, t peering.Type, content []byte) error {
	switch t {
	case peering.TypeOpaque:
		if n.m.onFrame != nil && n.await(n.reported) {
			n.m.onFrame(n.hello.Name, lane, content)
		}
	case peering.TypeNodes:
		var doc nodes
		if err := peering.DecodeJSON(content, &doc); err != nil {
			return err
		}
		n.m.discover(doc)
	case peering.TypeNews:
		var doc news
		if err := peering.DecodeJSON(content, &doc); err != nil {
			return err
		}
		n.leaving.Store(doc.Leaving)
		n.m.poke()
	}
	return nil
}

// onCall takes a frame of the calls lane. It never blocks.
func (n *node) onCall(finder *peering.Finder, t peering.Type, content []byte) error {
	switch t {
	case peering.TypeInterest:
		k, weight, err := peering.DecodeInterest(content)
		if err != nil {
			return err
		}
		finder.Meet(n.ctx, k.Account)
		err = n.subs.Set(k, weight)
		n.applied.Add(1)
		select {
		case n.advance <- struct{}{}:
		default:
		}
		return err
	case peering.TypePause:
		return n.pauses.Frame(content)
	case peering.TypeEnd:
		n.m.markUp(n)
		return nil
	}
	return n.calls.Frame(t, content)
}
