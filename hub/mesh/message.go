package mesh

import (
	"time"

	"petiole/hub/internal/peering"
	"petiole/internal/broker"
)

// Direct sends msg to the handlers of one node, see [broker.Publisher.Direct]. They get it in order
// with this node's other messages, with its client's description and one hop more. msg is a
// handler's argument or a clone. Direct reports false if it was not sent. It blocks only for this
// node's own name, whose handlers it calls.
func (m *Mesh) Direct(node, account string, msg *broker.Msg) bool {
	if msg.Hops >= peering.MaxHops {
		return false
	}
	if node == m.o.Name {
		next := *msg
		next.Hops++
		m.o.Broker.Account().Named(account).Direct(&next)
		return true
	}
	n := m.peer(node)
	if n == nil {
		return false
	}
	if n.Behind() {
		msg.HoldBack(n)
	}
	return n.queue(msg.Header, msg.Data, func(dst []byte) []byte { return peering.AppendDirected(dst, m.o.Name, account, msg) })
}

// Enter passes an answer from a gateway to the node that msg.Node names, which publishes it in
// the cluster. It reports false if that is this node, or is not up.
func (m *Mesh) Enter(msg *broker.Forwarded) bool {
	for _, n := range *m.up.Load() {
		if n.token == string(msg.Node) {
			return n.forward(peering.TypeEntering, msg)
		}
	}
	return false
}

func (n *node) forward(t peering.Type, m *broker.Forwarded) bool {
	return n.queue(m.Header, m.Data, func(dst []byte) []byte { return peering.AppendMessage(dst, t, m) })
}

// queue adds a message to its lane, behind a fence if interest has changed since the last one.
// An overflow drops the message but keeps the session, which Raft depends on.
func (n *node) queue(header, data []byte, frame func(dst []byte) []byte) bool {
	ok := n.out[messages].Offer(n.m.o.MaxPending, func(dst []byte) []byte {
		if sent := n.feed.Sent.Load(); sent != n.fenced {
			n.fenced, dst = sent, peering.AppendNumber(dst, peering.TypeFence, sent)
		}
		return frame(dst)
	})
	if !ok && !n.Gone() && n.sent.Dropped.Load() == 0 {
		n.m.log.Warn("messages for a node are dropped because it does not keep up; check its disk and the network", "name", n.hello.Name)
	}
	n.sent.Count(header, data, ok)
	return ok
}

// onMessage takes a frame of the messages lane. Handlers run here, and hold back only this lane.
func (n *node) onMessage(t peering.Type, content []byte) error {
	switch t {
	case peering.TypeMessage:
		return n.inbox.Message(content, (*broker.Publisher).Relay)
	case peering.TypeEntering:
		return n.inbox.Message(content, (*broker.Publisher).RelayGateway)
	case peering.TypeDirected:
		return n.inbox.Directed(content)
	case peering.TypeFence:
		sent, err := peering.DecodeNumber(content)
		for n.applied.Load() < sent && !n.Gone() {
			n.inbox.Flush()
			n.await(n.advance)
		}
		return err
	case peering.TypeBye:
		return errStopped
	}
	return nil
}

// Forward implements [broker.Peer].
func (n *node) Forward(m *broker.Forwarded) (behind bool) {
	n.forward(peering.TypeMessage, m)
	return n.Behind()
}

// Gone implements [broker.Peer].
func (n *node) Gone() bool { return n.ctx.Err() != nil }

// Behind implements [broker.Peer].
func (n *node) Behind() bool { return n.out[messages].Pending() > n.m.o.MaxPending/4 }

// Await implements [broker.Peer]. Above half of MaxPending it waits up to a beat longer, so that
// publishers nearly stop before their messages are dropped.
func (n *node) Await(patience time.Duration) {
	n.out[messages].Await(n.m.o.MaxPending/2, n.m.o.Timing.Beat)
	n.out[messages].Await(n.m.o.MaxPending/8, patience)
}
