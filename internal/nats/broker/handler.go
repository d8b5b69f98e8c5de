package broker

import (
	"fmt"
	"slices"
	"sync/atomic"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/callout"
)

// Msg is a message passed to a [Handler]. Its contents are valid only during the call and must not
// be modified. Copy anything that you keep.
type Msg struct {
	Subject []byte
	Reply   []byte // empty if no reply is wanted
	Header  []byte // raw header block "NATS/1.0\r\n...\r\n\r\n", empty if none
	Data    []byte
	Client  *ClientInfo // the publishing client; nil if Origin is not FromClient
	Origin  Origin
	Hops    uint8 // how many times handlers have forwarded the message to a node; see Publisher.Direct
	// Relayed is set if a client or another node sent the message, and not code in this process. If
	// it is set, the goroutine that calls the handler holds no lock, regardless of the field
	// Origin.
	Relayed bool

	pub      *Publisher
	trace    *Trace
	filter   string // the subject of the handler's subscription
	declined bool
}

// Target returns the subject by which the message was routed. That of a consumer's delivery differs from Subject.
func (m *Msg) Target() []byte {
	if m.pub == nil {
		return m.Subject
	}
	return m.pub.parent.to
}

// Handler receives messages. It runs on the publishing goroutine, usually a client's read loop,
// with no lock of the broker held. It may publish. The publisher waits while the handler runs, so
// the handler should block only to apply backpressure. Handlers may run concurrently.
type Handler func(*Msg)

// Subscription is the registration of an internal handler.
type Subscription struct {
	place
	handler   Handler
	forStream bool        // the handler belongs to a stream, and so also gets messages with the header Nats-Trace-Only
	yields    bool        // see StreamHandler.Yields
	forWrites bool        // see HandleWrites
	local     bool        // the handler is not announced to other nodes; see nodeLocal
	hidden    bool        // other servers do not learn of the handler, but it takes their messages; see HideLeader
	busy      atomic.Bool // see SetBusy
	set       *HandlerSet // the set whose handler runs in place of the field handler, or nil
	term      uint64      // for SubscribeLeader: the subscription with the highest term gets the message
}

// Close ends the registration. It does not wait for running calls of the handler. Further calls of
// Close do nothing.
func (s *Subscription) Close() {
	if !s.closed.Swap(true) {
		s.leave(s, true)
		s.acc.own.Add(-1)
	}
}

// Subject returns the subject subscribed to.
func (s *Subscription) Subject() string { return s.subject }

// Handle registers h for messages on subject, which may have wildcards. A handler counts as a
// responder. Handle fails only if subject is invalid.
func (a *Account) Handle(subject string, h Handler) (*Subscription, error) {
	return a.HandleQueue(subject, "", h)
}

// HandleQueue is [Account.Handle] for a member of a queue group. One member gets each message,
// whether it is a handler or a client.
func (a *Account) HandleQueue(subj, queue string, h Handler) (*Subscription, error) {
	s := &Subscription{acc: a, subject: subj, queue: queue, handler: h, local: nodeLocal(subj)}
	return s.open()
}

// HandleLocal is like [Account.Handle], but h gets only messages that are published on this node or
// passed to it with [Publisher.Direct]. The handler is not announced to other nodes. Handlers below
// $JS.API, $JS.ACK and $JS.FC are always local.
func (a *Account) HandleLocal(subj string, h Handler) (*Subscription, error) {
	s := &Subscription{acc: a, subject: subj, handler: h, local: true}
	return s.open()
}

func (s *Subscription) open() (*Subscription, error) {
	if !subject.Valid(s.subject) {
		return nil, fmt.Errorf("handle %q: %w", s.subject, subject.ErrInvalid)
	}
	s.enter(s, true)
	s.acc.own.Add(1)
	return s, nil
}

// Rehandle changes the subjects of a stream's handler h. subs are its current registrations, and
// the new ones are returned. Publishers see the change atomically, so a subject that matches both
// before and after is always handled exactly once. A message that is already being routed to a
// removed subject is still handled.
//
// Unlike other handlers, h also gets trace-only messages, and records what it would do with them;
// see [Msg.Trace]. It never gets an authorization request.
func (a *Account) Rehandle(subs []*Subscription, subjects []string, h Handler) ([]*Subscription, error) {
	return a.rehandle(subs, subjects, "", 0, h)
}

func (a *Account) rehandle(subs []*Subscription, subjects []string, queue string, term uint64, h Handler) ([]*Subscription, error) {
	for _, subj := range subjects {
		if !subject.Valid(subj) {
			return subs, fmt.Errorf("handle %q: %w", subj, subject.ErrInvalid)
		}
	}
	var out, in []subject.Place[destination]
	var now []*Subscription
	for _, sub := range subs {
		if slices.Contains(subjects, sub.subject) && sub.queue == queue && sub.term == term {
			now = append(now, sub)
		} else {
			out = append(out, subject.Place[destination]{Subject: sub.subject, Queue: sub.queue, V: sub})
		}
	}
	for _, subj := range subjects {
		if !slices.ContainsFunc(now, func(sub *Subscription) bool { return sub.subject == subj }) {
			s := &Subscription{acc: a, subject: subj, queue: queue, handler: h, forStream: true, term: term}
			now = append(now, s)
			in = append(in, subject.Place[destination]{Subject: subj, Queue: queue, V: s})
		}
	}
	a.exchange(out, in)
	return now, nil
}

// deliver runs the handler.
func (s *Subscription) deliver(p *Publisher) bool {
	if s.closed.Load() || s.local && p.src.via.fromPeer() {
		return false
	}
	if s.set != nil {
		if s.excludes(p) {
			if isQueueTerm(s.term) {
				p.noteWithheld(s.queue)
			}
			return false
		}
		takes := p.setTakes(s.term, s.term == setConnectedTerm) && (!p.skipSlow || !s.busy.Load())
		if takes {
			s.set.record(p, s.queue)
		}
		return takes && s.term != setRetainedTerm
	}
	if p.storedFrom() != nil && s.subject != "" { // the handlers of sets and of retained messages have no subject
		return false
	}
	if s.forStream && string(p.subj) == callout.Subject {
		return false // streams must not store auth callout requests: they contain passwords, and any user of the account could read them
	}
	if s.yields && !p.isPublication() || s.forStream && p.skipsStreams() {
		return false
	}
	if p.depth >= maxDepth {
		p.acc.srv.log.Error("message dropped: handlers publish to each other in a loop", "subject", string(p.subj))
		return false
	}
	p.root.handled = true
	p.holdForOverrun()
	m := &p.msg
	relayed := p.client != nil || p.src.sender != nil || p.src.via.fromPeer()
	*m = Msg{Subject: p.subj, Reply: p.reply, Header: p.hdr, Data: p.data, Hops: p.src.hops, Relayed: relayed, pub: p.nested(), filter: s.subject}
	if s.forStream && len(p.hdr) > 0 {
		m.Header = p.headerForStream()
	}
	m.Client = p.requester()
	if m.Client != nil {
		m.Origin = FromClient
	}
	if !p.src.hideInTrace {
		m.trace = p.src.trace
	}
	s.handler(m)
	declined := m.declined
	*m = Msg{}
	return !declined
}

// Respond publishes to the reply subject of m, if it has one. The response is sent when the
// publisher of m has finished its current batch of messages.
func (m *Msg) Respond(hdr, data []byte) {
	if len(m.Reply) > 0 {
		m.pub.PublishBytes(m.Reply, nil, hdr, data)
	}
}

// Publish publishes from inside a handler. The message is sent when the publisher of m has finished
// its current batch of messages. Call it only during the handler call; use [Account.Publish] later
// and from other goroutines.
func (m *Msg) Publish(subj, reply string, hdr, data []byte) { m.pub.Publish(subj, reply, hdr, data) }

// Decline marks m as not handled. If no other receiver takes m, its client gets "no responders".
// Call it only during the handler call.
func (m *Msg) Decline() { m.declined = true }

// Deny sends the client that published m a permissions violation. It is the only way to refuse a
// message without a reply subject, because clients close the connection after other errors. Call it
// only during the handler call. For an MQTT client, [Conn.Publish] reports the denial.
func (m *Msg) Deny() {
	c := m.pub.root.client
	switch {
	case c == nil:
	case c.foreign.Load() != nil:
		c.foreign.Load().denied = true
	default:
		c.violation(publishViolation(string(m.Subject)))
	}
}

// Later defers fn until the publishing client's read loop has processed all input from its current
// socket read. So if the client cancels its request within that input, the request has no effect.
// Reply, Header and Data stay valid until fn has run. If the publisher is not a client of this
// server, fn runs at once.
func (m *Msg) Later(fn func()) {
	if r := m.pub.root; r.client != nil {
		r.later = append(r.later, fn)
		return
	}
	fn()
}
