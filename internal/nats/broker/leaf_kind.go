package broker

import "petiole/internal/nats/access/guard"

// LeafKind says what is at the other end of a [Leaf]: an edge, this edge's hub ([Uplink]), or a
// nats-server (a *[LeafNode]). It holds every rule that differs between them.
type LeafKind interface {
	traits() *leafTraits
	// count adds delta to the number of open leaves of this kind.
	count(a *Account, delta int32)
	// send gives l the current message of p, after routing.
	send(p *Publisher, l *Leaf, m *LeafMsg)
	// returnsTo reports whether s would take the current message of p back to where it came from.
	returnsTo(s *LeafSubscription, from *Leaf, p *Publisher) bool
	// refused reports why l does not get the current message of p.
	refused(p *Publisher, l *Leaf, why string)
	// mayPublishAll reports whether a leaf with the permissions p may publish to every subject of pattern.
	mayPublishAll(p *perms, pattern []byte) bool
	// mayUseReply reports whether a leaf with the permissions p may use this reply subject.
	mayUseReply(p *perms, reply []byte) bool
}

// leafTraits are the rules of a [LeafKind] that need no code. They are immutable.
type leafTraits struct {
	receiver ReceiverKind // the kind in the results of [Account.Explain]

	toHub              bool // the other end is this edge's hub, to which exports go too
	hasClientID        bool // NewLeaf keeps a client ID that is set
	pausesAllConsumers bool // its backlog pauses a consumer even if the consumer has other receivers
	knowsRenamedGroups bool // it chooses among the queue groups of an importing account even if the import renames subjects
	marksAnswers       bool // a stream's answer from it is never a [LeafMsg.Request]
	usesMQTTCopies     bool // it makes and takes the copies of leaf_mqtt.go
}

var (
	downlinkTraits = leafTraits{receiver: KindLeaf, marksAnswers: true}
	uplinkTraits   = leafTraits{receiver: KindLeaf, marksAnswers: true, toHub: true}
	leafNodeTraits = leafTraits{
		receiver: KindLeafNode, hasClientID: true, pausesAllConsumers: true, knowsRenamedGroups: true, usesMQTTCopies: true,
	}
)

// downlink is the kind of an edge's leaf at its hub.
type downlink struct{}

func (downlink) traits() *leafTraits                    { return &downlinkTraits }
func (downlink) count(*Account, int32)                  {}
func (downlink) send(_ *Publisher, l *Leaf, m *LeafMsg) { l.o.Send(m) }
func (downlink) refused(*Publisher, *Leaf, string)      {}

func (downlink) returnsTo(s *LeafSubscription, from *Leaf, _ *Publisher) bool { return s.leaf == from }

func (downlink) mayPublishAll(p *perms, pattern []byte) bool { return p.mayPublishAll(pattern) }

func (downlink) mayUseReply(p *perms, reply []byte) bool {
	switch guard.Classify(reply) {
	case guard.Ack, guard.LinkReply:
		return true
	case guard.Response:
		return false
	}
	return p.mayUseReply(reply)
}

// Uplink is the kind of the hub's leaf at an edge. A message from the hub is not sent to any
// uplink, and is not stored in a stream that is exported to the hub. The other rules are the same
// at both ends of the link.
type Uplink struct{ downlink }

func (Uplink) traits() *leafTraits           { return &uplinkTraits }
func (Uplink) count(a *Account, delta int32) { a.srv.uplinks.Add(delta) }

func (Uplink) send(p *Publisher, l *Leaf, m *LeafMsg) {
	if p.outer == nil {
		p.sendUp(l, m)
		return
	}
	// The message came through an import, and a stream of another account may still store it.
	first := p.outer.ensureLeaves()
	first.held = append(first.held, heldForHub{l, m.Keep()})
}
