package broker

import (
	"bytes"
	"strconv"

	"petiole/internal/base/subject"
	"petiole/internal/base/subject/transform"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/wire"
)

// Every message from a client passes two functions. checkPublish applies trace headers, mappings
// and permissions, and returns a verdict. finishPublish then routes or drops the message. Neither
// writes +OK or -ERR. The caller does that between the two calls, because the NATS protocol
// acknowledges a message before the client gets its own copy. A leaf's message passes the same
// mappings and permissions in publishForLeaf.

// outcome is what happens to a client's message.
type outcome uint8

const (
	deniedSubject   outcome = iota // the client may not publish to the subject
	deniedReply                    // the client may not use the reply subject
	deniedTraceDest                // the client may not publish to the destination of the trace
	droppedByMapping
	droppedTraceOnly // the message has the header Nats-Trace-Only but cannot be traced, so it is dropped
	accepted
)

// verdict is the decision about a client's message. The zero value denies it.
type verdict struct {
	entry   *subject.Entry[destination] // the receivers; nil if the message was dropped before the lookup
	trace   *Trace                      // nil unless the message is traced
	outcome outcome
	request bool // handlers may act on the message; see origin.go
}

func (v verdict) denied() bool { return v.outcome <= deniedTraceDest }

// violation returns nats-server's text for the denial of the message m.
func (v verdict) violation(m *wire.Event) string {
	switch v.outcome {
	case deniedReply:
		return "Permissions Violation for Publish with Reply of " + strconv.Quote(string(m.Reply))
	case deniedTraceDest:
		return publishViolation(v.trace.dest)
	default:
		return publishViolation(string(m.Subject))
	}
}

func publishViolation(subj string) string {
	return "Permissions Violation for Publish to " + strconv.Quote(subj)
}

// checkPublish decides what happens to the client's message m. A mapping replaces m.Subject,
// and [Options.SenderHeaders] replaces m.Header.
func (c *client) checkPublish(m *wire.Event) (v verdict) {
	if m.HasHdr && c.wantsTrace(m.Header) {
		v.trace, v.outcome = c.newTrace(m, len(m.Header)+len(m.Data))
		if v.outcome != accepted {
			return v
		}
	}
	if c.maps != nil {
		if !c.mayWriteTopic(m.Subject) {
			v.outcome = deniedSubject
			return v
		}
		to, keep := c.pub.applyMappings(c.maps, m.Subject, v.trace)
		if !keep {
			v.outcome = droppedByMapping
			return v
		}
		m.Subject = to
	}
	if c.evadesKeyDeny(m.Subject) {
		v.outcome = deniedSubject
		return v
	}
	v.entry = c.pub.cache.Lookup(m.Subject)
	permitted := v.entry.Note&notePermitted != 0
	if !permitted && c.maps != nil { // the note applies the topics to the mapped subject
		permitted = c.srv.mayPublish(c.perms.Load().withoutTopics(), m.Subject)
	}
	permitted = permitted || c.mayWriteKey(v.entry, m.Subject)
	switch {
	case !permitted && (c.maps == nil && !c.mayWriteTopic(m.Subject) || !c.mayRespond(m.Subject)):
		v.outcome = deniedSubject
	case m.HasHdr && v.entry.Note&noteLiteral == 0 && RollsUpPattern(m.Subject, m.Header) && !c.perms.Load().mayPublishAll(m.Subject):
		v.outcome = deniedSubject
	case len(m.Reply) > 0 && (!c.perms.Load().mayUseReply(m.Reply) || !c.mayAnswerInto(m.Reply)):
		v.outcome = deniedReply
	default:
		v.outcome, v.request = accepted, permitted || c.srv.serverReply(m.Subject)
		if c.sending.stamps {
			m.Header = c.stamped(m)
		}
	}
	return v
}

// finishPublish routes m if v accepts it. Then it sends the "no responders" status and the trace
// document, if they are due.
func (c *client) finishPublish(m *wire.Event, v verdict) {
	switch v.outcome {
	case accepted:
		e, returning, delivered := v.entry, c.out.returns.some.Load(), false
		if m.HasHdr && e.Note&noteLiteral != 0 && c.srv.wantsRetain(m.Header) {
			c.pub.retain(&message{provenance{request: v.request, trace: v.trace}, m.Subject, m.Subject, m.Reply, m.Header, m.Data})
			e = c.pub.cache.Lookup(m.Subject) // a new subscriber must get the message either live or as the retained one
		}
		// Route a subject with a gateway's ReplyPrefix even if the index has no receiver for it,
		// because it names the cluster that must get the message.
		if e.Note&noteValid != 0 && (!e.Empty() || e.Note&noteReply != 0 || returning) {
			msg := &message{provenance{request: v.request, trace: v.trace}, m.Subject, m.Subject, m.Reply, m.Header, m.Data}
			switch {
			case v.trace != nil:
				delivered = c.pub.routeTraced(e, msg)
			case returning:
				delivered = c.routeReturning(*msg)
			default:
				delivered = c.pub.route(e, msg)
			}
		}
		if len(m.Reply) > 0 {
			c.checkInbox(m.Reply)
			if !delivered {
				c.unanswered(m)
			}
		}
	case droppedByMapping:
		if c.noResp && len(m.Reply) > 0 {
			c.noResponders(nil, m.Reply)
		}
	case deniedSubject, deniedReply:
		c.reportDenied(m)
		if v.trace != nil {
			v.trace.refuse(v.violation(m))
		}
	case deniedTraceDest, droppedTraceOnly:
		return
	}
	if v.trace != nil {
		c.srv.sendTrace(v.trace)
	}
}

func (c *client) reportDenied(m *wire.Event) {
	if report := c.srv.set.Load().OnDenied; report != nil {
		report(c.info.Load(), m)
	}
}

// applyMappings returns the subject after the mappings, and records a change in t, which may be nil.
// It reports false if a mapping drops the message. Mappings see a reply from another cluster without
// its [ReplyPrefix].
func (p *Publisher) applyMappings(maps *transform.Map, published []byte, t *Trace) (to []byte, keep bool) {
	if !subject.ValidPublished(published) {
		return published, true // leave a malformed subject unmapped; it matches no subscription either
	}
	subj := published
	r, crossed := p.acc.srv.parseReply(subj)
	if crossed {
		subj = r.subject
	}
	to, ok := maps.Apply(p.mapped[:0], text(subj))
	p.mapped = to
	if !ok || crossed && bytes.Equal(to, subj) {
		return published, true
	}
	if t != nil {
		t.add(&traceMapping{event("sm"), string(to)})
	}
	return to, len(to) > 0
}

// mayPublish reports whether a client or leaf with the permissions p may publish to subj. For a reply
// that has crossed a gateway or a link, the original reply subject decides.
func (s *Server) mayPublish(p *perms, subj []byte) bool {
	subj = s.originalReply(subj)
	return p.mayPublish(subj) && !guard.Classify(subj).ServersOnly()
}

// originalReply removes the prefixes that links and gateways have added to a reply subject. It
// differs from [InnerReply] only on a server without gateways: there it leaves a subject that
// begins with [ReplyPrefix] unchanged.
func (s *Server) originalReply(subj []byte) []byte {
	if r, ok := s.parseReply(subj); ok {
		subj = r.subject
	}
	if MadeByLink(text(subj)) {
		return InnerReply(subj)
	}
	return subj
}

// unanswered handles a request of the client that has found no receiver.
func (c *client) unanswered(m *wire.Event) {
	if report := c.srv.set.Load().Unanswered; report != nil && m.HasHdr {
		report(c.info.Load(), m)
	}
	if c.noResp {
		c.noResponders(m.Subject, m.Reply)
	}
}

// noResponders sends the client a 503 status, if the client itself subscribes to the reply subject.
// Queue subscriptions do not count, as in nats-server. The most specific matching subscription gets
// the status, because it is most likely the request's inbox.
func (c *client) noResponders(subj, reply []byte) {
	var sub *clientSub
	e := c.pub.cache.Lookup(reply)
	for _, d := range e.Plain {
		if s, ok := d.(*clientSub); ok && s.c == c && (sub == nil || s.precision > sub.precision) {
			sub = s
		}
	}
	if sub == nil || e.Note&noteValid == 0 {
		return
	}
	hdr := appendNoResponders(c.pub.scratch[:0], subj)
	c.pub.scratch = hdr
	c.pub.begin(&message{src: provenance{status: true}, to: reply, subj: reply, hdr: hdr})
	sub.deliver(c.pub)
	c.pub.end()
}
