package broker

import (
	"bytes"
	"slices"
	"strings"

	"petiole/internal/nats/wire"
)

// nodeLocal reports whether every node has its own handler for subj. Other nodes do not learn of
// such a handler. It sees only messages that are published on its node, or passed to that node with
// [Publisher.Direct].
func nodeLocal(subj string) bool {
	return strings.HasPrefix(subj, "$JS.API.") || strings.HasPrefix(subj, "$JS.ACK.") || strings.HasPrefix(subj, "$JS.FC.")
}

// Clone returns a copy of m that stays valid after the handler has returned. The copy can be passed
// to [Publisher.Direct] or [Account.NoResponders]. Do not call its methods that publish, such as
// Respond.
func (m *Msg) Clone() *Msg {
	return &Msg{
		Subject: bytes.Clone(m.Subject), Reply: bytes.Clone(m.Reply), Header: bytes.Clone(m.Header), Data: bytes.Clone(m.Data),
		Client: m.Client, Origin: m.Origin, Hops: m.Hops,
	}
}

// Direct delivers m to this node's handlers, after a handler has forwarded m to this node. If
// node-local handlers (see [Account.HandleLocal]) match, only they get the message, because all
// other handlers got it when it was first published. If all handlers decline it, its client gets
// "no responders". Responses are sent at the next Flush.
func (p *Publisher) Direct(m *Msg) {
	e := p.cache.Lookup(m.Subject)
	src := provenance{sender: m.Client, request: m.Client != nil, hops: m.Hops}
	p.begin(&message{src, m.Subject, m.Subject, m.Reply, m.Header, m.Data})
	local := slices.ContainsFunc(e.Plain, func(d destination) bool {
		s, ok := d.(*Subscription)
		return ok && s.local
	})
	offer := func(d destination) bool {
		s, ok := d.(*Subscription)
		return ok && s.local == local && s.deliver(p)
	}
	taken := false
	for _, d := range e.Plain {
		taken = offer(d) || taken
	}
	for i := range e.Queues {
		taken = slices.ContainsFunc(e.Queues[i].Members, offer) || taken
	}
	p.end()
	if !taken && m.wantsStatus() {
		p.PublishBytes(m.Reply, nil, appendNoResponders(nil, m.Subject), nil)
	}
}

// Direct is [Publisher.Direct] for a single message.
func (a *Account) Direct(m *Msg) {
	p := a.pool.Get().(*Publisher)
	p.Direct(m)
	p.FlushRead()
	a.pool.Put(p)
}

// NoResponders sends "no responders" to the client that published m. Use it instead of
// [Msg.Decline] once the handler has returned.
func (a *Account) NoResponders(m *Msg) {
	if m.wantsStatus() {
		a.PublishBytes(m.Reply, nil, appendNoResponders(nil, m.Subject), nil)
	}
}

// HoldBack makes the publisher of m wait for the long queue b after its current batch of messages;
// see [Publisher.HoldBack]. It does nothing if m was made by [Msg.Clone].
func (m *Msg) HoldBack(b Backlog) {
	if m.pub != nil {
		m.pub.HoldBack(b, m.Size())
	}
}

// Expendable reports whether a server that is far behind may drop m, because its publisher cannot
// wait. See [Forwarded.Expendable].
func (m *Msg) Expendable() bool { return m.pub != nil && m.pub.expendable() }

// Size returns the approximate size of the message in bytes.
func (m *Msg) Size() int { return len(m.Subject) + len(m.Reply) + len(m.Header) + len(m.Data) }

func (m *Msg) wantsStatus() bool { return len(m.Reply) > 0 && m.Client != nil && m.Client.NoResponders }

func appendNoResponders(dst, subj []byte) []byte {
	return wire.AppendStatus(dst, 503, "", "Nats-Subject", string(subj))
}
