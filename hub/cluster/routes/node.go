package routes

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"petiole/hub/cluster/peering"
	"petiole/internal/nats/broker"
)

// Lane is one of the connections between two nodes. Each carries its own kind of traffic.
type Lane int

// The lanes, in the order in which they are dialled. [Mesh.Send] accepts only Control and Entries.
const (
	Control Lane = iota
	Entries
	messages
	calls // this connection is dialled last, so all connections exist by the time the initial subscriptions have arrived on it
	lanes

	streamLane Lane = -1 // in a handshake, marks the connection as a separate byte stream; see [Mesh.Dial]
)

// interestWindow is how many subscription changes another node may lag behind; see
// [peering.Feed.Window]. So a message waits for at most this many changes that were announced
// before it.
const interestWindow = 2048

// node is the session with another node. It implements [broker.Peer].
type node struct {
	*peering.Sender

	syncPoints syncPoints
	window     window

	m       *Mesh
	hello   peering.Hello
	token   string          // the subject token that stands for the node in reply subjects that cross a gateway
	target  *peering.Target // how this node has dialled the other one; nil if the other node has dialled
	since   time.Time
	ctx     context.Context // ends with the session
	cancel  context.CancelCauseFunc
	process context.Context // ends when the node has restarted; set by Mesh.register
	leaving atomic.Bool

	presence atomic.Pointer[presence] // the current period in which the node counts as up; while it is down, the next such period
	opaque   atomic.Pointer[[]byte]   // the bytes that the other node's Options.Hello last returned
	greeted  bool                     // this end has sent TypeResume, and waits for the other end's

	control  *peering.Conn
	attached [lanes]atomic.Bool
	out      [lanes]*peering.Outbox
	calls    *peering.Calls
	tickets  sync.Map // maps a ticket's name to its *ticket, for each byte-stream connection that the other node was asked to dial

	feed    peering.Feed // sends this node's subscription changes to the other node
	fenced  uint64       // the value of feed.Sent when the last TypeFence frame was queued; guarded by the lock of out[messages]
	sent    peering.Traffic
	dropped *atomic.Uint64 // dropped messages; shared by all sessions with the node

	subs    peering.Subscriptions // the other node's subscriptions
	applied atomic.Uint64         // the number of subscription changes from the other node that this node has applied
	advance chan struct{}         // signals that the field applied has increased
	inbox   *peering.Inbox

	confirmations peering.Confirmations
	mqtt          sentMQTT
}

func newNode(m *Mesh, h *peering.Hello, control *peering.Conn, target *peering.Target) *node {
	n := &node{
		m: m, hello: *h, token: peering.Token(h.Name), target: target, since: time.Now(), control: control,
		advance: make(chan struct{}, 1),
	}
	n.ctx, n.cancel = context.WithCancelCause(context.Background())
	n.leaving.Store(h.Leaving)
	n.opaque.Store(&h.Opaque)
	n.nextPresence()
	n.dropped = m.droppedFor(h.Name)
	for i := range n.out {
		n.out[i] = peering.NewOutbox()
	}
	n.calls = peering.NewCalls(n.ctx, n.out[calls], h.Name, &m.services, n.reported)
	n.Sender = peering.NewSender(n.ctx, peering.SenderOptions{
		Out: n.out[messages], Traffic: &n.sent, Dropped: n.dropped, MaxPending: m.o.MaxPending, Beat: m.o.Timing.Beat,
		Deadline: m.o.Broker.WriteDeadline, Dropping: n.dropping,
	})
	n.inbox = peering.NewInbox(n.ctx, peering.InboxOptions{
		Account: m.o.Broker.Account().Named, Deliver: n.deliver, StreamOf: m.o.StreamOf, MaxPending: m.o.MaxPending,
		Deadline: m.o.Broker.WriteDeadline, Feedback: n.out[calls], Origins: origins{n},
	})
	n.feed.Calls, n.feed.Window = n.calls, interestWindow
	n.subs.Changed = m.o.Interest.addToCluster
	n.subs.Subscribe = func(k peering.Key) (*broker.PeerSubscription, error) {
		return m.o.Broker.Account().Named(k.Account).SubscribePeerTerm(n, k.Subject, k.Queue, k.Term, k.Access)
	}
	return n
}

func (n *node) describe() Peer {
	return Peer{
		Name:    n.hello.Name,
		ID:      n.hello.ID,
		Version: n.hello.Software,
		Addr:    n.hello.Addr,
		Hello:   *n.opaque.Load(),
		Leaving: n.leaving.Load(),
	}
}

// dialler returns the id of the node that has dialled this session, which may be this node.
func (n *node) dialler() string {
	if n.target != nil {
		return n.m.o.ID
	}
	return n.hello.ID
}

// complete reports whether all lanes are connected.
func (n *node) complete() bool { return n.attached[lanes-1].Load() }

// end ends the session. Only the first cause is kept.
func (n *node) end(why error) {
	n.cancel(why)
	n.m.remove(n)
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

// serve reads and writes one of the session's connections until the session ends.
func (n *node) serve(lane Lane, c *peering.Conn) {
	s := peering.Session{Out: n.out[lane], Timing: n.m.o.Timing, Fail: n.end, Silent: n.grace}
	switch lane {
	case Control, Entries:
		s.Frame = func(t peering.Type, content []byte) error { return n.onFrame(lane, t, content) }
		if lane == Entries {
			s.Idle = n.m.onIdle
		} else {
			s.Silent, s.Heard = n.onSilence, n.greet
		}
	case messages:
		defer n.discard()
		s.Frame, s.Idle, s.OnRead, s.Bulk = n.onMessage, n.inbox.Flush, n.inbox.OnRead, true
	case calls:
		finder := peering.NewFinder(n.m.o.Find)
		defer finder.Wait()
		defer n.calls.Wait()
		defer n.abandonConfirmations()
		defer n.subs.Clear()
		defer n.m.o.Interest.local.Follow(&n.feed)()
		if n.m.leaves.Load() { // tell the node that this one is leaving, because Leave may have been called during the handshake
			n.out[Control].SendJSON(peering.TypeUpdate, nodeUpdate{Leaving: true})
		}
		s.Frame = func(t peering.Type, content []byte) error { return n.onCall(finder, t, content) }
	}
	c.Serve(n.ctx, s)
}

// onFrame handles a frame of the control or entries lane.
func (n *node) onFrame(lane Lane, t peering.Type, content []byte) error {
	switch t {
	case peering.TypeOpaque:
		if p := n.presence.Load(); n.m.onFrame != nil && !n.Silent() && n.await(p.reported) {
			n.m.onFrame(n.hello.Name, lane, content)
		}
	case peering.TypeResume:
		if lane == Control {
			return n.onResume(content)
		}
	case peering.TypeNodes:
		var doc nodes
		if err := peering.DecodeJSON(content, &doc); err != nil {
			return err
		}
		n.m.discover(doc)
	case peering.TypeUpdate:
		var doc nodeUpdate
		if err := peering.DecodeJSON(content, &doc); err != nil {
			return err
		}
		n.leaving.Store(doc.Leaving)
		n.m.poke()
	}
	return nil
}

// onCall handles a frame of the calls lane. It never blocks.
func (n *node) onCall(finder *peering.Finder, t peering.Type, content []byte) error {
	switch t {
	case peering.TypeInterest:
		k, weight, err := peering.DecodeInterest(content)
		if err != nil {
			return err
		}
		finder.Lookup(n.ctx, k.Account)
		err = n.subs.Set(k, weight)
		n.applied.Add(1)
		select {
		case n.advance <- struct{}{}:
		default:
		}
		return err
	case peering.TypePause, peering.TypeSlowReader, peering.TypeProgress:
		return n.Frame(t, content)
	case peering.TypeMark:
		n.out[messages].Send(peering.TypeMark, nil)
		return nil
	case peering.TypeEcho:
		n.window.onEcho()
		return nil
	case peering.TypeConfirmation:
		return n.confirmations.Frame(content)
	case peering.TypeEnd:
		n.m.markUp(n)
		return nil
	}
	return n.calls.Frame(t, content)
}
