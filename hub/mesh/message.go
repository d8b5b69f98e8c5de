package mesh

import (
	"slices"
	"time"

	"petiole/hub/internal/peering"
	"petiole/internal/broker"
)

// Direct sends msg to the handlers of one node, see [broker.Publisher.Direct]. They get it in order
// with this node's other messages for the same stream, with its client's description and one hop
// more. msg is a handler's argument or a clone. Direct reports false if it was not sent. It blocks
// only for this node's own name, whose handlers it calls.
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
	frame := func(dst []byte) []byte { return peering.AppendDirected(dst, m.o.Name, account, msg) }
	if n.pauses.Any() {
		stream := peering.StreamOf(m.o.StreamOf).Name(msg)
		if paused := n.Paused(account, stream); paused != nil {
			msg.HoldBack(paused)
			if !n.admit(account, stream, len(frame(nil))) {
				return false
			}
		}
	}
	return n.queue(msg.Header, msg.Data, frame)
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
	if n.pauses.Any() && len(m.Groups) > 0 {
		m = n.withoutOverrun(m)
	}
	return n.queue(m.Header, m.Data, func(dst []byte) []byte { return peering.AppendMessage(dst, t, m) })
}

// withoutOverrun returns m without the streams that take no more. Subscribers still get it.
func (n *node) withoutOverrun(m *broker.Forwarded) *broker.Forwarded {
	octets := len(m.Subject) + len(m.To) + len(m.Reply) + len(m.Header) + len(m.Data)
	for i, g := range slices.Backward(m.Groups) {
		if broker.IsClaim(g) && !n.admit(m.Account, broker.ClaimKey(g), octets) {
			rest := *m
			rest.Groups = slices.Concat(m.Groups[:i], m.Groups[i+1:])
			m = &rest
		}
	}
	return m
}

// admit reports whether a stream takes a message, and counts it as dropped otherwise.
func (n *node) admit(account, stream string, octets int) bool {
	ok := n.pauses.Admit(account, stream, octets)
	if !ok && n.sent.Dropped.Add(1) == 1 {
		n.m.log.Warn("messages for a stream are dropped because its leader does not keep up; check its disk and replicas", "name", n.hello.Name, "account", account, "stream", stream)
	}
	return ok
}

// deliver publishes a message of another node.
func deliver(t peering.Type, p *broker.Publisher, m *broker.Forwarded) {
	if t == peering.TypeEntering {
		p.RelayGateway(m)
	} else {
		p.Relay(m)
	}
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

// onMessage takes a frame of the messages lane.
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
	case peering.TypeBye:
		n.inbox.Drain()
		return errStopped
	}
	return nil
}

// Forward implements [broker.Peer].
func (n *node) Forward(m *broker.Forwarded) (behind bool) {
	n.forward(peering.TypeMessage, m)
	return n.Behind()
}

// Paused implements [broker.Pauser].
func (n *node) Paused(account, stream string) broker.Backlog { return n.pauses.Find(account, stream) }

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
