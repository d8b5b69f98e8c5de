package broker

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
)

// This file publishes messages that have crossed a link in a stream, and finds the subscribers that cannot keep up.

// LinkEnd is the end of a link from which a stored message has come. The zero value is an unknown one.
type LinkEnd struct {
	Hub  bool   `json:"hub,omitempty"`
	Edge string `json:"edge,omitempty"` // the edge's name
}

// Position is the place of a stored message in its stream. The zero value is an unknown one.
type Position struct {
	Stream uint64 // a hash of the account and the stream's name
	Epoch  uint64
	Seq    uint64
	Mixed  bool // a message at QoS 0 may precede this one
}

// Stored says where a stored message comes from.
type Stored struct {
	LinkEnd
	Position `json:"-"` // see withPosition
	// Exported is set if a site exports the message to head office. Routes do not carry it.
	Exported bool `json:"-"`
}

// is reports whether l leads to the end that has sent the message. e may be nil.
func (e *Stored) is(l *Leaf) bool {
	switch {
	case e == nil:
		return false
	case e.Hub:
		return l.traits.toHub || l.isSecondWayToHub()
	}
	return l.traits == &downlinkTraits && l.o.Name == e.Edge
}

// PublishStored gives m to subscribers, sessions and retained messages. It reaches no stream and no handler on any
// node, and does not return to from. r succeeds at once for a message that needs no storing. The caller has applied
// the mappings, holds no lock, and ends its batch with [Publisher.FlushRead]. taken says whether a subscriber or a
// session has taken m.
func (p *Publisher) PublishStored(m *wire.Event, from *Stored, r *Confirmation) (taken bool) {
	msg := &message{provenance{sender: p.acc.elsewhere, stored: from}, m.Subject, m.Subject, nil, m.Header, m.Data}
	retains := p.acc.srv.wantsRetain(m.Header) && subject.ValidLiteral(m.Subject)
	if retains || hasQoS(m.Header) {
		msg.src.confirmation, r.internalOnly = r, true
	}
	if retains {
		kept := *msg
		if from.Hub {
			kept.hdr = wire.WithHeader(nil, m.Header, mqttheader.FromHub, "1")
		}
		p.retainHere(&kept)
		p.copyRetained(msg)
	}
	if msg.src.confirmation != nil {
		taken = p.routeWithConfirmation(msg)
		p.copyForSessions(msg)
	} else {
		taken = p.route(p.cache.Lookup(msg.to), msg)
	}
	r.seal()
	return taken
}

// ExpireStored is [Publisher.PublishStored] for a message that has expired. No subscriber gets it. If it asks to be
// retained, it still ends the older value of its subject.
func (p *Publisher) ExpireStored(m *wire.Event, from *Stored, r *Confirmation) {
	if p.acc.srv.wantsRetain(m.Header) && subject.ValidLiteral(m.Subject) {
		r.internalOnly = true
		header := wire.AppendHeader(nil, mqttheader.Retain, "1")
		clearing := &message{provenance{sender: p.acc.elsewhere, stored: from, confirmation: r}, m.Subject, m.Subject, nil, header, nil}
		p.retainHere(clearing)
		p.copyRetained(clearing)
		p.notifyWatches(clearing)
	}
	r.seal()
}

// storedFrom returns nil unless the current message comes from [Publisher.PublishStored].
func (p *Publisher) storedFrom() *Stored { return p.first().src.stored }

// StoredFrom returns the end that has sent m, if m comes from [Publisher.PublishStored].
func (m *Msg) StoredFrom() LinkEnd { return cmp.Or(m.pub.parent.storedFrom(), &Stored{}).LinkEnd }

// Position is zero unless m comes from [Publisher.PublishStored].
func (m *Msg) Position() Position { return cmp.Or(m.pub.parent.storedFrom(), &Stored{}).Position }

// Position is zero unless the message comes from [Publisher.PublishStored].
func (d *Delivery) Position() Position { return cmp.Or(d.p.storedFrom(), &Stored{}).Position }

// WithImports returns the subjects under which messages on the given ones appear, by account.
func (a *Account) WithImports(subjects []string) map[string][]string {
	all := map[string][]string{a.name: slices.Clip(subjects)}
	for _, subj := range subjects {
		for _, x := range a.streamRoutes(subj) {
			all[x.into.name] = append(all[x.into.name], x.mapSubject(subj))
		}
	}
	return all
}

// QueueingProtocol is a [Protocol] in which messages wait before they enter the connection's queue.
type QueueingProtocol interface {
	// Behind reports whether many wait, and when the client last took one.
	Behind() (behind bool, moved time.Time)
	ClientID() string
}

// SlowSubscriber names a receiver of the subjects that has a long queue at this node, or returns "". It ignores clients
// that have taken nothing within patience, and queue groups in which a member keeps up.
func (a *Account) SlowSubscriber(subjects []string, patience time.Duration) string {
	var r subject.Result[destination]
	for _, subj := range subjects {
		a.index.Match(subj, &r)
		for _, d := range r.Plain {
			if name, reads := lagOf(d, subj, patience); reads && name != "" {
				return name
			}
		}
		for _, g := range r.Queues {
			if name := slowGroup(g.Members, subj, patience); name != "" {
				return name
			}
		}
	}
	return ""
}

// HasSubscriber reports whether a client or another server subscribes to one of the subjects. Handlers do not count.
func (a *Account) HasSubscriber(subjects []string) bool {
	subscribes := func(d destination) bool {
		switch d.(type) {
		case *clientSub, *PeerSubscription, *LeafSubscription:
			return true
		}
		return false
	}
	var r subject.Result[destination]
	return slices.ContainsFunc(subjects, func(subj string) bool {
		a.index.Match(subj, &r)
		return len(r.Queues) > 0 || slices.ContainsFunc(r.Plain, subscribes)
	})
}

// HasListener reports whether a client or another cluster may want some subject of the patterns. Inboxes do not count,
// nor do the other nodes of this cluster, whose interest includes that of absent sessions. What other accounts
// import cannot be told, and counts.
func (a *Account) HasListener(patterns []string) (found bool) {
	listens := func(d destination) bool {
		switch d := d.(type) {
		case *clientSub:
			return !subject.Internal(d.subject)
		case *LeafSubscription:
			return !subject.Internal(d.subject)
		case *PeerSubscription:
			return d.gateway != nil && !subject.Internal(d.subject)
		}
		return false
	}
	for _, p := range patterns {
		a.index.Overlapping(p, func(list []destination) { found = found || slices.ContainsFunc(list, listens) })
	}
	imported := func(x *importRoute) bool { return !x.Service && subject.AnyOverlap(patterns, []string{x.subject}) }
	outlets := a.outRoutes.Load()
	return found || outlets != nil && slices.ContainsFunc(*outlets, imported)
}

func slowGroup(members []destination, subj string, patience time.Duration) (slow string) {
	for _, d := range members {
		switch name, reads := lagOf(d, subj, patience); {
		case !reads:
		case name != "":
			slow = name
		default:
			if _, remote := d.(*PeerSubscription); !remote { // only its own node knows whether it keeps up
				return ""
			}
		}
	}
	return slow
}

// lagOf names a receiver if its queue is long. reads is false if a wait for it would be in vain.
func lagOf(d destination, subj string, patience time.Duration) (name string, reads bool) {
	switch s := d.(type) {
	case *clientSub:
		return s.c.lag(patience)
	case *PeerSubscription:
		if s.peer.Behind() {
			name = "another server"
		}
		return name, s.live()
	case *LeafSubscription:
		if s.backlog(bytesOf(subj)) != nil {
			name = "leaf node " + s.leaf.o.Name
		}
		return name, s.leaf.traits.pausesAllConsumers
	}
	return "", false
}

// lag is lagOf for a client.
func (c *client) lag(patience time.Duration) (name string, reads bool) {
	behind := c.congested()
	c.out.mu.Lock()
	reads = !behind || !c.out.handed || time.Since(c.out.moved) < patience
	c.out.mu.Unlock()
	if k := c.foreign.Load(); k != nil {
		if q, ok := k.proto.(QueueingProtocol); ok {
			waits, moved := q.Behind()
			if behind || waits {
				name = fmt.Sprintf("MQTT client %q", q.ClientID())
			}
			return name, reads && (!waits || time.Since(moved) < patience)
		}
	}
	if behind {
		info := c.info.Load()
		name = fmt.Sprintf("client %d %q", info.ID, info.Name)
	}
	return name, reads
}
