package broker

import (
	"bytes"
	"strconv"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/topic"
	"petiole/internal/nats/wire"
)

// nats-server's MQTT sessions take messages at QoS 1 and 2, and retained ones, only from its streams.
// Those capture a copy of each message under a prefix. This file makes such copies for the leaf nodes
// that ask for them, and reads theirs of retained messages.

// wantsMQTTCopies reports whether d is a subscription of such a stream, at this node or another.
func wantsMQTTCopies(d destination) bool {
	var filter string
	switch s := d.(type) {
	case *LeafSubscription:
		if s.leaf.traits.usesMQTTCopies {
			filter = s.subject
		}
	case *PeerSubscription:
		filter = s.subject
	}
	return filter == guard.MQTTQueuePrefix+">" || filter == guard.MQTTRetainedPrefix+">"
}

// copyForSessions sends the copy of m if its QoS is above 0.
func (p *Publisher) copyForSessions(m *message) {
	if p.acc.mqttCopies.Load() > 0 && qosOf(m.hdr) > 0 {
		p.sendMQTTCopy(guard.MQTTQueuePrefix, m, m.hdr)
	}
}

// copyRetained sends the copy of a retained message.
func (p *Publisher) copyRetained(m *message) {
	if p.acc.mqttCopies.Load() == 0 || !guard.Retainable(m.to) {
		return
	}
	name, ok := topic.AppendName(nil, m.to)
	if !ok || bytes.ContainsAny(name, "\r\n") {
		return
	}
	flags := strconv.Itoa(qosOf(m.hdr)<<1 | 1)
	if len(m.data) == 0 {
		flags = "-" + flags
	}
	p.sendMQTTCopy(guard.MQTTRetainedPrefix, m, wire.WithHeader(nil, withoutRetained(m.hdr), mqttheader.RetainedTopic, text(name), mqttheader.RetainedFlags, flags))
}

// withoutRetained removes [mqttheader.Retain] and the headers of a retained message's copy.
func withoutRetained(hdr []byte) []byte {
	return wire.WithoutHeaders(nil, hdr, func(key []byte) bool {
		return guard.HasPrefix(key, mqttheader.RetainedPrefix) && string(key) != mqttheader.Response
	})
}

func qosOf(hdr []byte) int {
	if v, _ := wire.HeaderValue(hdr, mqttheader.QoS); len(v) == 1 && (v[0] == '1' || v[0] == '2') {
		return int(v[0] - '0')
	}
	return 0
}

func (p *Publisher) sendMQTTCopy(prefix string, m *message, hdr []byte) {
	if r := m.src.confirmation; r != nil && r.streamsOnly() || m.src.trace != nil && (m.src.trace.Only || m.src.trace.dryRun != nil) {
		return
	}
	to := append([]byte(prefix), m.to...)
	e := p.cache.Lookup(to)
	p.begin(&message{to: to, subj: to, hdr: hdr, data: m.data})
	p.several = true
	for _, d := range e.Plain {
		if wantsMQTTCopies(d) {
			d.deliver(p)
		}
	}
	p.end()
}

// RetainsMQTT reports whether the server keeps retained messages.
func (s *Server) RetainsMQTT() bool { return s.mqtt.Load() != nil }

// retainCopy retains the message of a leaf node if it is the copy of a retained one.
func (p *Publisher) retainCopy(m *message) {
	subj, isCopy := bytes.CutPrefix(m.to, []byte(guard.MQTTRetainedPrefix))
	if !isCopy || !p.acc.srv.RetainsMQTT() || !subject.ValidLiteral(subj) {
		return
	}
	value, _ := wire.HeaderValue(m.hdr, mqttheader.RetainedFlags)
	flags, err := strconv.ParseUint(string(bytes.TrimPrefix(value, []byte("-"))), 16, 8)
	if err != nil {
		return
	}
	subj = bytesOf(p.acc.Mapped(string(subj)))
	if len(subj) == 0 {
		return
	}
	hdr := wire.WithHeader(nil, withoutRetained(m.hdr), mqttheader.Retain, "1")
	if qos := min(flags>>1&3, 2); qos > 0 && qosOf(hdr) == 0 {
		hdr = wire.WithHeader(nil, hdr, mqttheader.QoS, strconv.Itoa(int(qos)))
	}
	p.retainHere(&message{m.src, subj, subj, nil, hdr, m.data})
}

// handleMQTT does for a leaf's message what its MQTT headers ask for. A leaf node makes its own copies.
func (p *Publisher) handleMQTT(l *Leaf, m *message) {
	if (!l.traits.marksAnswers || !m.src.request) && readsStream(m) {
		return
	}
	if p.acc.srv.wantsRetain(m.hdr) && subject.ValidLiteral(m.to) {
		p.retainHere(l.toRetain(m))
		if !l.traits.usesMQTTCopies {
			p.copyRetained(m)
		}
	}
	if l.traits.usesMQTTCopies {
		p.retainCopy(m)
	} else {
		p.copyForSessions(m)
	}
}
