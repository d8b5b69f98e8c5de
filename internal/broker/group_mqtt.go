package broker

import (
	"slices"

	"petiole/internal/subject"
)

// This file helps the shared subscriptions of MQTT to find out whether a message has another member to go to.

// HasMember reports whether the queue group has a member for the subject, here or on another server.
func (a *Account) HasMember(subj, queue string) bool {
	var r subject.Result[destination]
	a.index.Match(subj, &r)
	return slices.ContainsFunc(r.Queues, func(g subject.Group[destination]) bool { return bareGroup(g.Name) == queue })
}

// SetBusy makes a set's member of a queue group like a client with a long queue, or ends that.
func (s *Subscription) SetBusy(busy bool) { s.busy.Store(busy) }

// FromLeaf reports whether the message came over a link or from a leaf node. That server has then passed over
// its other members of a queue group, and cannot take the message back.
func (d *Delivery) FromLeaf() bool { return d.p.fromLeaf() }

func (p *Publisher) fromLeaf() bool {
	r := p.first().leaves
	return r != nil && r.from != nil
}

// Withholder is a [Protocol] that counts the messages from leaves which no member of a queue group may get.
type Withholder interface {
	Withheld(subject []byte)
}

// noteWithheld is called when permissions keep the current message from a member.
func (s *ConnSubscription) noteWithheld(p *Publisher) {
	if w, ok := s.conn.proto.(Withholder); ok && p.fromLeaf() && hasQoS(p.hdr) && p.isPublication() {
		to := p.to
		p.ensureGathering().unclaimed = func() { w.Withheld(to) }
	}
}
