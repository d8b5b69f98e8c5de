package broker

import (
	"bytes"
	"strconv"

	"petiole/internal/subject"
	"petiole/internal/wire"
)

func (c *client) onPub(ev *wire.Event) {
	if ev.HasHdr {
		if !c.headers.Load() {
			c.fail(wire.ErrHeaders)
			return
		}
		if c.wantsTrace(ev.Header) && c.traced(ev) {
			return
		}
	}
	p := c.pub
	if c.maps != nil {
		if _, lost := c.mapped(ev); lost {
			return
		}
	}
	e := p.cache.Lookup(ev.Subject)
	if c.pedantic && e.Note&noteLiteral == 0 {
		c.sendErrSoon(wire.ErrPublishSubject.Error()) // a warning: the message goes on
	}
	if refused := c.authorize(e.Note, ev); refused != "" {
		c.violation(refused)
		return
	}
	c.ok()
	delivered := false
	switch {
	case e.Note&noteValid == 0:
	case c.out.returns.some.Load():
		delivered = c.routeReturning(ev)
	default:
		delivered = p.route(e, ev.Subject, ev.Subject, ev.Reply, ev.Header, ev.Data)
	}
	if !delivered && c.noResp && len(ev.Reply) > 0 {
		c.noResponders(ev.Subject, ev.Reply)
	}
}

// authorize decides whether the message of ev, whose subject has that note, is a request. It
// returns the permission that the client lacks for the message, or "".
func (c *client) authorize(note uint8, ev *wire.Event) string {
	if c.pub.request = note&notePermitted != 0; !c.pub.request {
		if !c.mayRespond(ev.Subject) {
			return "Permissions Violation for Publish to " + strconv.Quote(string(ev.Subject))
		}
		c.pub.request = c.srv.serverReply(ev.Subject)
	}
	if len(ev.Reply) > 0 && !c.mayAwait(ev.Reply) {
		return "Permissions Violation for Publish with Reply of " + strconv.Quote(string(ev.Reply))
	}
	return ""
}

// serversOnly reports whether clients may never publish to subj: servers talk to each
// other there.
func serversOnly(subj []byte) bool {
	return len(subj) > 0 && (subj[0] == '$' || subj[0] == '_') && (gatewayReply(subj) || bytes.HasPrefix(subj, []byte("$NRG.")))
}

// gatewayReply reports whether subj is one that gateways route answers by.
func gatewayReply(subj []byte) bool {
	return CrossedGateway(subj) || bytes.HasPrefix(subj, []byte("$GR."))
}

// mapped replaces the subject of ev by the one that a mapping gives it, if there is one,
// or says that the mapping wants the message to be lost instead. Mappings see a reply from
// another cluster without its [ReplyPrefix].
func (c *client) mapped(ev *wire.Event) (mapped, lost bool) {
	if !subject.ValidPublished(ev.Subject) {
		return false, false // nobody gets it
	}
	p, subj := c.pub, ev.Subject
	r, crossed := c.srv.parseReply(subj)
	if crossed {
		subj = r.subject
	}
	to, ok := c.maps.Apply(p.mapped[:0], text(subj))
	p.mapped = to
	switch {
	case !ok, crossed && bytes.Equal(to, subj):
		return false, false
	case len(to) > 0:
		ev.Subject = to
		return true, false
	}
	c.ok()
	if c.noResp && len(ev.Reply) > 0 {
		c.noResponders(nil, ev.Reply)
	}
	return false, true
}

// noResponders tells the client that nobody got its request, if it subscribes to
// the reply itself; members of queue groups are not told, as with nats-server. The
// subscription that names the reply most precisely hears it: it was made for it.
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
	c.pub.begin(reply, nil, hdr, nil)
	c.pub.status = true
	sub.deliver(c.pub)
	c.pub.status = false
	c.pub.end()
}
