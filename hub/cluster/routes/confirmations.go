package routes

import (
	"petiole/hub/cluster/peering"
	"petiole/internal/nats/broker"
)

// ConfirmationPeer returns the named node, or nil if it is not up.
func (m *Mesh) ConfirmationPeer(name string) broker.ConfirmationPeer {
	if n := m.peer(name); n != nil {
		return n
	}
	return nil
}

// Track implements [broker.ConfirmationPeer].
func (n *node) Track(part *broker.Part) (origin string, number uint64) {
	number = n.confirmations.Track(n.hello.Name, part)
	if n.Gone() {
		n.abandonConfirmations()
	}
	return n.m.o.Name, number
}

// abandonConfirmations fails the parts that wait for a node whose session has ended.
func (n *node) abandonConfirmations() { n.confirmations.Abandon(n.hello.Name) }

// answerConfirmation implements [broker.ConfirmationAnswerer]. It also answers a node that is silent, because
// that node still waits when it resumes.
func (m *Mesh) answerConfirmation(origin string, number uint64, lack *broker.Lack) {
	content := peering.ConfirmationAnswer(number, lack)
	if n := m.peer(origin); n != nil {
		n.out[calls].Send(peering.TypeConfirmation, content)
		return
	}
	for _, n := range m.connected() {
		if n.hello.Name == origin {
			n.out[calls].Send(peering.TypeConfirmation, content)
		}
	}
}
