package broker

import (
	"slices"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/nats/wire"
)

// This file lets the queue of MQTT sessions pass a shared message to the group's clients in this cluster.

// GroupOffer says which members may take a message.
type GroupOffer struct {
	Queue string
	// Local leaves out the clients of other nodes. Those count as taking the message. If they do not, their node
	// forwards it to any other member.
	Local bool
	// Insist includes the clients for which messages are waiting.
	Insist bool
}

// OfferResult is the result of [Account.OfferToClients].
type OfferResult int

// The results.
const (
	OfferRefused OfferResult = iota // no client can get the message
	OfferBusy                       // a client may take it later
	OfferTaken
)

// HasClient is [Account.HasMember] for the members that [Account.OfferToClients] considers.
func (a *Account) HasClient(subj, queue string) bool {
	var r subject.Result[destination]
	a.index.Match(subj, &r)
	return slices.ContainsFunc(r.Queues, func(g subject.Group[destination]) bool {
		return g.Name == queue && slices.ContainsFunc(g.Members, func(d destination) bool { return setTerm(d) == 0 })
	})
}

// OfferToClients is [Account.PublishToGroup] without the members of a [HandlerSet]. A refusal counts as no drop.
func (a *Account) OfferToClients(m *wire.Event, o GroupOffer) (result OfferResult) {
	p := a.pool.Get().(*Publisher)
	if g := findGroup(p.cache.Lookup(m.Subject), "", o.Queue); g != nil {
		p.begin(&message{provenance{moves: 1}, m.Subject, m.Subject, m.Reply, m.Header, m.Data})
		p.several = false
		result = p.offerToClients(g.Members, o)
		p.endGroup(o.Queue, true)
		p.end()
	}
	p.FlushRead()
	a.pool.Put(p)
	return result
}

func (p *Publisher) offerToClients(members []destination, o GroupOffer) OfferResult {
	p.sawFull = false
	offer := func(remote bool) bool {
		return p.offerAll(len(members), func(i int) bool {
			d := members[i]
			if _, peer := d.(*PeerSubscription); peer != remote || setTerm(d) != 0 || !p.skipSlow && !o.Insist {
				return false
			}
			switch s := d.(type) {
			case *PeerSubscription:
				p.sawFull = p.sawFull || s.backlog(p.to) != nil
			case *clientSub:
				p.sawFull = p.sawFull || s.congested()
			}
			return d.deliver(p)
		})
	}
	switch {
	case offer(false), !o.Local && offer(true):
		return OfferTaken
	case p.sawFull:
		return OfferBusy
	}
	return OfferRefused
}

// NoteFull is for a member of a queue group that refuses the message only because others are waiting for it.
func (d *Delivery) NoteFull() { d.p.sawFull = true }

// formerPerms holds the permissions that a connection had before their last change.
type formerPerms struct {
	perms       *perms
	from, until time.Time // from is zero if the connection began with them
}

// keepPerms is called before the permissions change.
func (k *Conn) keepPerms(was *perms) {
	f := &formerPerms{perms: was, until: time.Now()}
	if before := k.former.Load(); before != nil {
		f.from = before.until
	}
	k.former.Store(f)
}

// WasDenied reports whether the client's earlier permissions forbade a message of that age for a member of group. It
// also reports true if they have changed more than once since, and so are unknown.
func (k *Conn) WasDenied(subj []byte, group string, age time.Duration) bool {
	f, at := k.former.Load(), time.Now().Add(-age)
	switch {
	case f == nil || at.After(f.until):
		return false
	case at.Before(f.from):
		return true
	case f.perms == nil:
		return false
	}
	ok, filter := f.perms.maySubscribe(string(subj), group)
	return !ok || filter && f.perms.denied(subj, group)
}
