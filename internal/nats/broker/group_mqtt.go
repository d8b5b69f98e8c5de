package broker

import (
	"slices"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/nats/topic"
)

// This file helps the shared subscriptions of MQTT to find out whether a message has another member to go to.

// HasMember reports whether the queue group has a member for the subject, here or on another server.
func (a *Account) HasMember(subj, queue string) bool {
	var r subject.Result[destination]
	a.index.Match(subj, &r)
	return slices.ContainsFunc(r.Queues, func(g subject.Group[destination]) bool { return bareGroup(g.Name) == queue })
}

// readers reports whether a queue group has a member that may read subj: in this cluster or at its leaves,
// and in another cluster.
func readers(groups []subject.Group[destination], name string, subj []byte) (here, there bool) {
	for _, g := range groups {
		if bareGroup(g.Name) != name || strings.HasPrefix(g.Name, spareGroup) {
			continue
		}
		found := slices.ContainsFunc(g.Members, func(d destination) bool { return mayRead(d, subj) })
		remote := g.Name[:1] == remoteGroup
		here, there = here || found && !remote, there || found && remote
	}
	return here, there
}

// mayRead reports whether the known access of a group's member permits subj.
func mayRead(d destination, subj []byte) bool {
	if s, ok := d.(*ConnSubscription); ok {
		d = &s.sub
	}
	s, ok := d.(interface{ at() *place })
	return !ok || s.at().permits(subj)
}

// readElsewhere reports whether a member of the group in another cluster may read the current message.
func (p *Publisher) readElsewhere(group string) bool {
	var r subject.Result[destination]
	p.acc.index.MatchBytes(p.to, &r)
	_, there := readers(r.Queues, group, p.to)
	return there
}

// notePassedOver is called when no member of the group has taken another server's message. For a shared subscription
// that is a loss if that server has passed over a member in another cluster, as after a change of permissions.
func (p *Publisher) notePassedOver(group string) {
	if report := p.withheldReport(group); report != nil && p.ensureGathering().unclaimed == nil && p.readElsewhere(group) {
		p.ensureGathering().unclaimed = report
	}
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

// noteWithheld is called when permissions keep the current message from a member of a shared subscription. A
// leaf chooses such a member if it does not know the member's access, or not yet.
func (p *Publisher) noteWithheld(queue string) {
	if !p.chosenByLeaf(queue) {
		return
	}
	if report := p.withheldReport(queue); report != nil {
		p.ensureGathering().unclaimed = report
	}
}

// chosenByLeaf reports whether a leaf has sent the current message for the queue group, and so has
// passed over its other members.
func (p *Publisher) chosenByLeaf(group string) bool {
	r := p.first().leaves
	return p.fromLeaf() && r.limited && slices.Contains(r.groups, group)
}

// withheldReport returns the function that reports the current message as lost for the queue group. It
// returns nil unless that is a shared subscription, and the message was published at QoS 1 or 2.
func (p *Publisher) withheldReport(group string) func() {
	m := p.acc.srv.mqtt.Load()
	if m == nil || m.Withheld == nil || !strings.HasPrefix(group, topic.SharePrefix) || !hasQoS(p.hdr) || !p.isPublication() {
		return nil
	}
	acc, to := p.acc, p.to
	return func() { m.Withheld(acc, to) }
}

// expectShared lists the shared subscriptions for which a leaf has sent m at QoS 1 or 2. The leaf has passed over
// their other members, and the last one here may have left while m was under way.
func (r *leafRouting) expectShared(m *message, groups []string) {
	for _, g := range groups {
		if strings.HasPrefix(g, topic.SharePrefix) && hasQoS(m.hdr) && !readsStream(m) {
			r.unserved = append(r.unserved, g)
		}
	}
}

// served records that a member of the group has taken the current message, or has reported its loss.
func (p *Publisher) served(group string) {
	if r := p.first().leaves; r != nil && len(r.unserved) > 0 {
		r.unserved = slices.DeleteFunc(r.unserved, func(g string) bool { return g == bareGroup(group) })
	}
}

// reportUnserved reports a loss for each group that is still listed.
func (r *leafRouting) reportUnserved(acc *Account) {
	if m := acc.srv.mqtt.Load(); m != nil && m.Deserted != nil {
		for range r.unserved {
			m.Deserted(acc)
		}
	}
	r.unserved = slices.Delete(r.unserved, 0, len(r.unserved))
}
