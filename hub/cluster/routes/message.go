package routes

import (
	"petiole/hub/cluster/peering"
	"petiole/internal/nats/broker"
)

// Direct sends msg to the internal handlers of one node; see [broker.Publisher.Direct]. The
// handlers get it in order with this node's other messages for the same stream. It carries the
// description of its client and an incremented hop count. msg must be a handler's argument or a
// clone of one. Direct reports false if the message was not sent. It blocks only if the target is
// this node, because it then calls the handlers itself.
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
	return n != nil && n.Direct(n, account, m.o.StreamOf, msg, func(dst []byte) []byte {
		return peering.AppendDirected(n.fence(dst), m.o.Name, account, msg)
	})
}

// Enter forwards a reply that has arrived through a gateway to the node that msg.Node names, which
// publishes it in the cluster. If the route to that node is congested, the publisher p has to wait.
// Enter reports false if the named node is this one, or is not up.
func (m *Mesh) Enter(p *broker.Publisher, msg *broker.Forwarded) bool {
	for _, n := range *m.up.Load() {
		if n.token == string(msg.Node) {
			if n.Crowded() {
				p.HoldBack(n, msg.Size())
			}
			return n.forward(peering.TypeEntering, msg)
		}
	}
	return false
}

func (n *node) forward(t peering.Type, m *broker.Forwarded) bool {
	return n.Queue(m.Header, m.Data, m.Expendable, func(dst []byte) []byte { return peering.AppendMessage(n.fence(dst), t, m) })
}

// fence appends a TypeFence frame if this node's subscriptions have changed since it sent the last
// such frame. The receiver delivers no later message until it has applied those subscription
// changes.
func (n *node) fence(dst []byte) []byte {
	if sent := n.feed.Sent.Load(); sent != n.fenced {
		n.fenced, dst = sent, peering.AppendNumber(dst, peering.TypeFence, sent)
	}
	return dst
}

// dropping logs the first message that is dropped on the way to the node. The session is not
// closed, because Raft depends on it.
func (n *node) dropping(account, stream string) {
	if stream == "" {
		n.m.log.Warn("messages for a node are dropped because it does not take them; check its load and the network", "name", n.hello.Name)
	} else {
		n.m.log.Warn("messages for a stream are dropped because its leader does not take them; check its disk and replicas", "name", n.hello.Name, "account", account, "stream", stream)
	}
}

// discard runs after the session has ended. It counts the messages that are still queued as
// dropped.
func (n *node) discard() {
	unsent, undelivered := n.Discard(), n.inbox.Discard()
	if unsent+undelivered > 0 {
		n.m.log.Warn("messages are dropped because the connection to a node has ended; check that node and the network",
			"name", n.hello.Name, "unsent", unsent, "undelivered", undelivered)
	}
	n.dropped.Add(uint64(undelivered))
	n.reportMQTT()
}

// deliver publishes a message that has arrived from another node.
func (n *node) deliver(t peering.Type, p *broker.Publisher, m *broker.Forwarded) {
	m.Predates = nil
	if n.syncPoints.awaited.Load() {
		m.Predates = n.syncPoints.predates
	}
	if t == peering.TypeEntering {
		p.RelayGateway(m)
	} else {
		p.Relay(m)
	}
}

// onMessage handles a frame of the messages lane.
func (n *node) onMessage(t peering.Type, content []byte) error {
	switch t {
	case peering.TypeMessage, peering.TypeEntering:
		return n.inbox.Message(t, content)
	case peering.TypeDirected:
		return n.inbox.Directed(content)
	case peering.TypeFence:
		sent, err := peering.DecodeNumber(content)
		for n.applied.Load() < sent && !n.Gone() {
			n.inbox.Flush()
			n.await(n.advance)
		}
		return err
	case peering.TypeMark:
		n.syncPoints.arrived()
	case peering.TypeEcho:
		n.out[calls].Send(peering.TypeEcho, nil)
	case peering.TypeBye:
		n.inbox.Drain()
		return errStopped
	}
	return nil
}

// Forward implements [broker.Peer].
func (n *node) Forward(m *broker.Forwarded) (crowded bool) {
	n.noteMQTT(m)
	n.forward(peering.TypeMessage, m)
	return n.Crowded()
}

// Server implements [broker.NotePeer].
func (n *node) Server() string { return n.hello.Name }

// Gone implements [broker.Peer].
func (n *node) Gone() bool { return n.ctx.Err() != nil }
