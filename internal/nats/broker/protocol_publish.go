package broker

import (
	"bytes"
	"net/url"
	"slices"
	"strings"

	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/topic"
	"petiole/internal/nats/wire"
)

// This file publishes the messages of MQTT clients, by the rules in publish.go.

// Publish checks and routes a message of the client, on the read loop. A mapping replaces m.Subject.
// Publish returns Delivered for every message that it routes, with or without a receiver.
func (k *Conn) Publish(m *wire.Event) Verdict {
	c := k.c
	k.inMsgs++
	k.inBytes += uint64(len(m.Header) + len(m.Data))
	m.HasHdr = len(m.Header) > 0
	v := c.checkPublish(m)
	k.denied = false
	c.finishPublish(m, v)
	if k.denied {
		return DeniedSubject
	}
	return v.public()
}

// PublishWithConfirmation is [Conn.Publish] for a message with a confirmation. Such a message is not traced. r
// completes only if the verdict is Delivered. To try again, pass the mapped subject to
// [Account.PublishCheckedWithConfirmation].
func (k *Conn) PublishWithConfirmation(m *wire.Event, r *Confirmation) Verdict {
	k.inMsgs++
	k.inBytes += uint64(len(m.Header) + len(m.Data))
	m.HasHdr = false
	v := k.c.checkPublish(m)
	if v.denied() && strings.HasPrefix(k.c.info.Load().MQTTVersion, "5") { // MQTT 3 acknowledges it, and so counts a loss
		k.c.reportDenied(m)
	}
	if v.outcome == accepted {
		if k.c.out.returns.some.Load() && !r.streamsOnly() {
			k.c.copyToRequester(m.Subject)
		}
		k.c.pub.publishWithConfirmation(&message{provenance{request: v.request, confirmation: r}, m.Subject, m.Subject, m.Reply, m.Header, m.Data})
	}
	return v.public()
}

// Check applies mappings and permissions to a message that will be published later, such as a will.
// A mapping replaces m.Subject, which is then valid until the next message. Check belongs to the
// read loop.
func (k *Conn) Check(m *wire.Event) Verdict {
	m.HasHdr = false // a message that is published later is not traced
	return k.c.checkPublish(m).public()
}

// Remap returns the subject to which the present mappings lead written, or "" if they drop the message. mapped is the
// result of an earlier [Conn.Check]. It stays while a mapping may still choose it, so weights apply only once.
func (a *Account) Remap(written, mapped string) string {
	set := a.set.Load()
	loaded := set.offer != nil || set.live // an operator's account is loaded on first use
	if !loaded || slices.Contains(set.maps.Destinations(written), mapped) {
		return mapped
	}
	to, ok := set.maps.Apply(nil, written)
	switch {
	case !ok:
		return written
	case len(to) == 0 || !a.srv.mayPublish(nil, to):
		return ""
	}
	return string(to)
}

// public returns the exported form of the verdict.
func (v verdict) public() Verdict {
	switch v.outcome {
	case accepted:
		return Delivered
	case droppedByMapping, droppedTraceOnly:
		return DroppedByMapping
	case deniedReply:
		return DeniedReply
	default:
		return DeniedSubject
	}
}

// PublishChecked publishes a message that has passed [Conn.Check]. It is like [Account.Publish], but
// obeys [mqttheader.Retain]. The caller must hold no lock, because handlers may block.
func (a *Account) PublishChecked(m *wire.Event) { a.publishChecked(m, provenance{}) }

// PublishCheckedWithConfirmation is [Account.PublishChecked] for a message with a confirmation.
func (a *Account) PublishCheckedWithConfirmation(m *wire.Event, r *Confirmation) {
	a.publishChecked(m, provenance{confirmation: r})
}

// PublishWill is [Account.PublishCheckedWithConfirmation] for a client's will. r is nil at QoS 0.
func (a *Account) PublishWill(m *wire.Event, r *Confirmation) {
	a.publishChecked(m, provenance{confirmation: r, will: true})
}

// RetainWill only retains a will. r completes when the retained messages have answered.
func (a *Account) RetainWill(m *wire.Event, r *Confirmation) {
	p := a.pool.Get().(*Publisher)
	if a.srv.wantsRetain(m.Header) {
		p.retainHere(&message{provenance{confirmation: r}, m.Subject, m.Subject, m.Reply, m.Header, m.Data})
	}
	r.seal()
	p.FlushRead()
	a.pool.Put(p)
}

// PublishRetainedWill is [Account.PublishWill] after [Account.RetainWill].
func (a *Account) PublishRetainedWill(m *wire.Event, r *Confirmation) {
	a.publishChecked(m, provenance{confirmation: r, will: true, retained: true})
}

func (a *Account) publishChecked(m *wire.Event, src provenance) {
	msg := &message{src, m.Subject, m.Subject, m.Reply, m.Header, m.Data}
	if src.confirmation != nil {
		p := a.pool.Get().(*Publisher)
		p.publishWithConfirmation(msg)
		p.FlushRead()
		a.pool.Put(p)
		return
	}
	p := a.NewPublisher()
	if a.srv.wantsRetain(m.Header) {
		p.retain(msg)
	}
	p.route(p.cache.Lookup(m.Subject), msg)
	p.FlushRead()
}

// PublishToGroup gives m to one member of a queue group in this cluster, and to no other subscriber.
// It reports whether a member took it. The caller must hold no lock.
func (a *Account) PublishToGroup(m *wire.Event, queue string) (taken bool) {
	p := a.pool.Get().(*Publisher)
	e := p.cache.Lookup(m.Subject)
	if g := findGroup(e, "", queue); g != nil {
		p.begin(&message{provenance{moves: 1}, m.Subject, m.Subject, m.Reply, m.Header, m.Data})
		p.several = false
		taken = p.endGroup(queue, p.deliverMember(g) || p.deliverAgain(e, m.Subject, queue))
		p.end()
	}
	p.FlushRead()
	a.pool.Put(p)
	return taken
}

// wantsRetain reports whether the server serves MQTT, and hdr has [mqttheader.Retain].
func (s *Server) wantsRetain(hdr []byte) bool {
	return len(hdr) > 0 && s.mqtt.Load() != nil && AsksToRetain(hdr)
}

// AsksToRetain reports whether a header has the flag RETAIN.
func AsksToRetain(hdr []byte) bool {
	if !bytes.Contains(hdr, []byte(mqttheader.Retain)) {
		return false
	}
	v, _ := wire.HeaderValue(hdr, mqttheader.Retain)
	return string(v) == "1"
}

// retain makes m a retained message, here and at leaf nodes.
func (p *Publisher) retain(m *message) {
	if !m.src.retained {
		p.retainHere(m)
	}
	p.copyRetained(m)
}

// retainHere passes m to [MQTT.Retain] unless it is only being traced.
func (p *Publisher) retainHere(m *message) {
	if t := m.src.trace; t != nil && (t.Only || t.dryRun != nil) {
		return
	}
	s := Subscription{handler: p.acc.srv.mqtt.Load().Retain}
	p.message = *m
	s.deliver(p)
	p.message = message{}
}

// Account returns the account in which the handler got the message.
func (m *Msg) Account() *Account { return m.pub.acc }

// RepliesToResponseTopic reports whether the reply subject of m leads to the Response Topic of an MQTT
// client. That client awaits a responder, and not the acknowledgement of a stream.
func (m *Msg) RepliesToResponseTopic() bool { return leadsToResponseTopic(m.Reply, m.Header) }

// leadsToResponseTopic implements [Msg.RepliesToResponseTopic]. The header alone does not decide, because
// a NATS client may have copied it. Links and gateways put prefixes before the reply subject, and a
// service import replaces it with a marked one.
func leadsToResponseTopic(reply, hdr []byte) bool {
	if len(reply) == 0 || !bytes.Contains(hdr, []byte(mqttheader.Response)) {
		return false
	}
	value, _ := wire.HeaderValue(hdr, mqttheader.Response)
	name, err := url.PathUnescape(string(value))
	if err != nil || name == "" {
		return false
	}
	prefix, ok := bytes.CutSuffix(reply, topic.AppendSubject(nil, []byte(name)))
	if n := len(reply) - len(responsePrefix) - len(responseKey{}); !ok && n >= 0 {
		prefix, ok = reply[:n], bytes.HasPrefix(reply[n:], []byte(responsePrefix)) && reply[len(reply)-1] == responseTopicMark
	}
	return ok && (len(prefix) == 0 || isLinkReply(prefix) || CrossedGateway(prefix))
}

// WithoutReply returns a copy of m that has no reply subject.
func (m *Msg) WithoutReply() *Msg {
	c := *m
	c.Reply = nil
	return &c
}
