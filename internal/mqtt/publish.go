package mqtt

import (
	"bytes"

	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/topic"
	"petiole/internal/nats/wire"
)

// This file turns a client's PUBLISH into a NATS message, and routes it.

// draft is the NATS message that a connection is publishing. Its buffers serve the next one too.
type draft struct {
	wire.Event
	subject, reply, header []byte
}

// maxKeptHeader is the size up to which a connection keeps the buffer of a header.
const maxKeptHeader = 4 << 10

func (c *conn) onPublish(p *packet.Packet) error {
	if len(p.Properties) > 0 {
		if err := c.applyAlias(p); err != nil {
			return err
		}
	}
	if size := len(p.Topic) + len(p.Properties) + len(p.Payload); !c.client.Spend(size) {
		c.endRead()
		if !c.client.Pause(size) {
			return nil
		}
	}
	if p.QoS == 2 && c.stored != nil {
		return c.stored.publishQoS2(p)
	}
	m, err := c.compose(p)
	switch {
	case err != nil:
	case p.QoS == 0:
		if denied(c.route(m, nil)) {
			c.listDenied(m.Subject)
		}
	case p.QoS == 1:
		c.publishQoS1(p, m)
	default:
		c.publishQoS2(p, m)
	}
	c.draft.Header, c.draft.Data = nil, nil
	return err
}

// applyAlias sets the topic of a PUBLISH from its alias, or remembers the topic under that alias.
func (c *conn) applyAlias(p *packet.Packet) error {
	alias, ok := p.Properties.Int(packet.TopicAlias)
	switch {
	case !ok:
	case int(alias) > c.opts.MaxTopicAliases:
		return breach(packet.TopicAliasInvalid, "topic alias %d exceeds max_topic_aliases, %d", alias, c.opts.MaxTopicAliases)
	case len(p.Topic) > 0:
		if c.aliases == nil {
			c.aliases = make(map[uint16][]byte)
		}
		c.aliases[uint16(alias)] = append(c.aliases[uint16(alias)][:0], p.Topic...)
	default:
		p.Topic = c.aliases[uint16(alias)]
		if p.Topic == nil {
			return breach(packet.ProtocolError, "the client has not set topic alias %d", alias)
		}
	}
	return nil
}

// compose returns the NATS message for a PUBLISH. It is valid until the next call.
func (c *conn) compose(p *packet.Packet) (*wire.Event, error) {
	if p.QoS == 2 && c.client.Attached() { // a bridge uses the handshake only to recognize repeats
		p = new(*p)
		p.QoS = 1
	}
	if p.QoS == 2 && c.srv.opts.Load().RejectQoS2 {
		return nil, breach(packet.QoSNotSupported, "the client uses QoS 2, which reject_qos2_publish forbids")
	}
	d, limits := &c.draft, c.client.Limits()
	d.subject = topic.AppendSubject(d.subject[:0], p.Topic)
	d.reply = d.reply[:0]
	d.Header = nil
	if p.QoS > 0 || p.Retain || len(p.Properties) > 0 {
		if name, ok := p.Properties.Bytes(packet.ResponseTopic); ok {
			d.reply = topic.AppendSubject(d.reply, name)
		}
		d.Header = appendHeader(d.header[:0], p, c.origin)
		if cap(d.Header) <= maxKeptHeader {
			d.header = d.Header
		}
	}
	d.Subject, d.Reply, d.Data = d.subject, d.reply, p.Payload
	if n := max(len(d.Subject), len(d.Reply)); n > limits.ControlLine {
		return nil, breach(packet.TopicNameInvalid, "a topic maps to a subject of %d bytes; raise max_control_line from %d", n, limits.ControlLine)
	}
	if n := c.client.SizeOf(&d.Event); n > limits.Payload && !c.withinAnnounced(p, n) {
		return nil, breach(packet.PacketTooLarge, "a message has %d bytes with its headers; raise max_payload from %d", n, limits.Payload)
	}
	return &d.Event, nil
}

// maxHeaderExcess is how far headers may take a message beyond max_payload. Routes and streams have
// that much room for the headers that servers add.
const maxHeaderExcess = 64 << 10

// withinAnnounced reports whether the client has obeyed the Maximum Packet Size. Its message has n bytes,
// because properties grow when they become headers.
func (c *conn) withinAnnounced(p *packet.Packet, n int) bool {
	most := c.client.Limits().Payload
	withinPayload := len(p.Payload) <= most && n <= most+maxHeaderExcess
	withinPacket := len(p.Properties)+len(p.Payload) <= announcedSize(most)
	return c.version == packet.V5 && withinPayload && withinPacket
}

// reserved denies a message whose topic or Response Topic would control the server, or whose topic
// belongs to Sparkplug's certificates, unless it clears one. For any other message it returns Delivered.
func reserved(m *wire.Event) broker.Verdict {
	switch {
	case topic.Reserved(m.Subject) && !isBridgeState(m.Subject):
		return broker.DeniedSubject
	case bytes.HasPrefix(m.Subject, []byte(certificates)) && len(m.Data) > 0:
		return broker.DeniedSubject
	case len(m.Reply) > 0 && topic.Reserved(m.Reply):
		return broker.DeniedReply
	}
	return broker.Delivered
}

// route publishes a message of the client. The confirmation, which may be nil, is used only if the verdict
// is Delivered. A mapping replaces m.Subject.
func (c *conn) route(m *wire.Event, r *broker.Confirmation) broker.Verdict {
	verdict := reserved(m)
	// Ask first, because an answer uses up its way back.
	stranded := r != nil && !r.StreamsOnly && m.Subject[0] == '_' && c.acc.LeadsNowhere(string(m.Subject))
	switch {
	case verdict != broker.Delivered:
	case r == nil:
		verdict = c.client.Publish(m)
	default:
		verdict = c.client.PublishWithConfirmation(m, r)
	}
	if denied(verdict) && !isBridgeState(m.Subject) {
		c.srv.dropped(DropDenied, c.refusal(m.Subject, "", verdict.String())...)
	}
	if verdict == broker.Delivered && stranded {
		c.srv.discarded(c.acc.Name(), "it answers a request whose link is down, or whose import no longer awaits an answer")
	}
	if verdict == broker.Delivered && isBirth(m.Subject) && (r == nil || !r.StreamsOnly) {
		c.publishCertificate(m)
	}
	return verdict
}

func denied(v broker.Verdict) bool { return v == broker.DeniedSubject || v == broker.DeniedReply }

func (c *conn) publishQoS1(p *packet.Packet, m *wire.Event) {
	// A client may repeat a message that waits for a stream. Compare the payload too: the one PUBACK
	// must not stand for a different message.
	if p.Dup {
		if data, waits := c.acks.waiting(p.ID); waits && bytes.Equal(data, m.Data) {
			return
		}
	}
	c.acks.publish(&publication{ack: packet.Puback, id: p.ID}, m)
}

// publishQoS2 publishes a message unless its identifier is in use. It serves sessions that end with
// their connection, so the identifiers need to be only in memory.
func (c *conn) publishQoS2(p *packet.Packet, m *wire.Event) {
	if _, waits := c.acks.waiting(p.ID); waits {
		return
	}
	pub := &publication{ack: packet.Pubrec, id: p.ID}
	if c.acks.awaitsRelease(p.ID) {
		c.acks.acknowledge(pub)
		return
	}
	c.acks.publish(pub, m)
}

func (c *conn) onPubrel(id uint16) error {
	reason := packet.Success
	if !c.acks.release(id) {
		if _, waits := c.acks.waiting(id); waits {
			return breach(packet.ProtocolError, "the client sent PUBREL before it had PUBREC")
		}
		reason = packet.PacketIDNotFound
	}
	if c.stored != nil {
		c.stored.onPubrel(id)
	} else {
		c.sendAck(packet.Pubcomp, id, reason)
	}
	return nil
}
