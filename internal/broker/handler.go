package broker

import (
	"fmt"
	"slices"

	"petiole/internal/callout"
	"petiole/internal/subject"
)

// Msg is a message given to a [Handler]. Everything it refers to is valid
// during the call only and must not be changed; copy what is kept.
type Msg struct {
	Subject []byte
	Reply   []byte // empty if no reply is wanted
	Header  []byte // raw header block "NATS/1.0\r\n...\r\n\r\n", empty if none
	Data    []byte
	Client  *ClientInfo // the publishing client; nil if Origin is not FromClient
	Origin  Origin
	Hops    uint8 // how often handlers have directed it to a node
	// Relayed says that a client or another node has sent it. The caller holds no lock, whatever the Origin.
	Relayed bool

	pub      *Publisher
	trace    *Trace
	declined bool
}

// Handler receives messages. It runs on the publisher's read loop (or the
// goroutine that publishes) with no lock of the broker held, and may publish.
// While it runs, its publisher waits: it must not block for longer than that
// client should be held back. Handlers may run concurrently.
type Handler func(*Msg)

// Subscription is the registration of an internal handler.
type Subscription struct {
	place
	handler Handler
	judges  bool   // the handler knows what to do with a message that is only traced
	local   bool   // see nodeLocal
	term    uint64 // of a claim
}

// Close ends the registration. Calls of the handler that are under way are
// not waited for. Further calls of Close do nothing.
func (s *Subscription) Close() {
	if !s.closed.Swap(true) {
		s.leave(s, true)
		s.acc.own.Add(-1)
	}
}

// Subject returns the subject subscribed to.
func (s *Subscription) Subject() string { return s.subject }

// Handle registers h for messages on subject, which may have wildcards. A
// handler counts as a responder. The error says that subject is not valid.
func (a *Account) Handle(subject string, h Handler) (*Subscription, error) {
	return a.HandleQueue(subject, "", h)
}

// HandleQueue is [Account.Handle] as a member of the queue group queue: of
// all members, client subscriptions included, one gets a message.
func (a *Account) HandleQueue(subj, queue string, h Handler) (*Subscription, error) {
	s := &Subscription{place: place{acc: a, subject: subj, queue: queue}, handler: h, local: nodeLocal(subj)}
	return s.open()
}

// HandleLocal is [Account.Handle] for messages that are published on this node or directed to it.
// Other nodes do not hear of the handler. Handlers below $JS.API, $JS.ACK and $JS.FC are always local.
func (a *Account) HandleLocal(subj string, h Handler) (*Subscription, error) {
	s := &Subscription{place: place{acc: a, subject: subj}, handler: h, local: true}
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

// Rehandle has h, which subs are the registrations of, handle messages on subjects
// instead, and returns its registrations then. To publishers all subjects change at
// once: one that both have or that overlap is handled once at every moment. What was
// on its way to one that goes is still handled. Of a message that is only traced h says
// what it would do with it, see [Msg.Trace]; other handlers do not get such messages.
// Rehandle is for streams, so h never gets an authorization request.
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
			s := &Subscription{place: place{acc: a, subject: subj, queue: queue}, handler: h, judges: true, term: term}
			now = append(now, s)
			in = append(in, subject.Place[destination]{Subject: subj, Queue: queue, V: s})
		}
	}
	a.index.Exchange(out, in)
	a.own.Add(int64(len(in) - len(out)))
	for _, p := range append(out, in...) {
		a.changed(p.Subject, true)
	}
	return now, nil
}

// deliver runs the handler.
func (s *Subscription) deliver(p *Publisher) bool {
	if s.closed.Load() || s.local && p.src.via.fromPeer() {
		return false
	}
	if s.judges && string(p.subj) == callout.Subject {
		return false // it carries a password, and every user of the account could read the stream
	}
	if p.depth >= maxDepth {
		p.acc.srv.log.Error("message dropped: handlers publish to each other without end", "subject", string(p.subj))
		return false
	}
	p.root.handled = true
	p.holdForOverrun()
	m := &p.msg
	relayed := p.client != nil || p.src.sender != nil || p.src.via.fromPeer()
	*m = Msg{Subject: p.subj, Reply: p.reply, Header: p.hdr, Data: p.data, Hops: p.src.hops, Relayed: relayed, pub: p.nested()}
	if m.Client = p.requester(); m.Client != nil {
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

// Respond publishes to the reply subject of m; it does nothing if m has none.
// The response leaves when the input at hand has been processed, together
// with others.
func (m *Msg) Respond(hdr, data []byte) {
	if len(m.Reply) > 0 {
		m.pub.PublishBytes(m.Reply, nil, hdr, data)
	}
}

// Publish publishes from inside a handler. The message leaves when the input
// at hand has been processed, together with others. Valid during the handler
// call only; use [Account.Publish] later and from other goroutines.
func (m *Msg) Publish(subj, reply string, hdr, data []byte) { m.pub.Publish(subj, reply, hdr, data) }

// Decline says that the handler does not serve what m asks for: if nobody else gets m,
// its client learns that nobody listens. Valid during the handler call only.
func (m *Msg) Decline() { m.declined = true }

// Later has fn called when all that was read with m has been processed: who asks for
// something and takes it back in one breath does not get it. Reply, Header and Data
// stay valid until then.
func (m *Msg) Later(fn func()) {
	if r := m.pub.root; r.client != nil {
		r.later = append(r.later, fn)
		return
	}
	fn()
}
