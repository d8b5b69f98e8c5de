package routes

import (
	"petiole/hub/cluster/peering"
	"petiole/internal/nats/broker"
)

// ReceiptPeer returns the named node, or nil if it is not up.
func (m *Mesh) ReceiptPeer(name string) broker.ReceiptPeer {
	if n := m.peer(name); n != nil {
		return n
	}
	return nil
}

// Track implements [broker.ReceiptPeer].
func (n *node) Track(part *broker.Part) (origin string, number uint64) {
	number = n.receipts.Track(n.hello.Name, part)
	if n.Gone() {
		n.abandonReceipts()
	}
	return n.m.o.Name, number
}

// abandonReceipts fails the parts that wait for a node whose session has ended.
func (n *node) abandonReceipts() { n.receipts.Abandon(n.hello.Name) }

// answerReceipt implements [broker.ReceiptAnswerer]. It also answers a node that is silent, because
// that node still waits when it resumes.
func (m *Mesh) answerReceipt(origin string, number uint64, lack *broker.Lack) {
	content := peering.ReceiptAnswer(number, lack)
	if n := m.peer(origin); n != nil {
		n.out[calls].Send(peering.TypeReceipt, content)
		return
	}
	for _, n := range m.connected() {
		if n.hello.Name == origin {
			n.out[calls].Send(peering.TypeReceipt, content)
		}
	}
}
