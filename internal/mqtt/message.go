package mqtt

import (
	"slices"
	"time"

	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/topic"
)

// This file turns a NATS message into a PUBLISH.

// message is a NATS message as MQTT clients see it. Its receivers share it.
type message struct {
	topic   []byte
	data    []byte
	props   packet.Properties // those that are the same for each receiver, at any time
	qos     uint8             // as published
	retain  bool              // as published
	expires bool
	expiry  uint32 // seconds from the publication, if the message expires
}

// read sets m from a NATS message, except for the data, and reuses its buffers. It reports false if no
// topic maps to the subject.
func (m *message) read(subject, reply, header []byte) (ok bool) {
	*m = message{topic: m.topic, props: m.props[:0]}
	m.topic, ok = topic.AppendName(m.topic[:0], subject)
	if !ok || len(header)+len(reply) == 0 {
		return ok
	}
	response := m.readHeader(header)
	// Prefer the reply subject, because a link or an import may have changed the way back.
	if len(reply) > 0 && !topic.Reserved(reply) {
		if name, ok := topic.AppendName(nil, reply); ok {
			response = name
		}
	}
	if response != nil {
		m.props = m.props.AppendBytes(packet.ResponseTopic, response)
	}
	return true
}

// clone returns a copy of m that has its own copy of data.
func (m *message) clone(data []byte) *message {
	c := *m
	buf := slices.Concat(m.topic, m.props, data)
	c.topic = buf[:len(m.topic)]
	c.props = buf[len(m.topic) : len(buf)-len(data)]
	c.data = buf[len(buf)-len(data):]
	return &c
}

func (m *message) size() int64 { return int64(overhead + len(m.topic) + len(m.props) + len(m.data)) }

// storedMessage returns a message from a stream as the client sees it. It returns nil if the client may
// not get it. group is the share name of the subscription, or empty. The result refers to stored.Data.
//
// As with a live message, allow_responses covers only a reply subject. A header may come from an export, which no
// permission has checked. The exception is a retained message, which keeps a local reply subject only in its header.
func (c *conn) storedMessage(stored *mqttsession.Message, group string, retained bool) *message {
	if !c.client.MayReceive(stored.Subject, group) {
		return nil
	}
	m := new(message)
	if !m.read([]byte(stored.Subject), []byte(stored.Reply), stored.Header) {
		c.dropWithoutTopic(stored.Subject, !retained && headerQoS(stored.Header) > 0)
		return nil
	}
	m.data = stored.Data
	if retained || stored.Reply != "" {
		if name, ok := m.props.Bytes(packet.ResponseTopic); ok {
			c.client.ExpectResponse(topic.AppendSubject(nil, name))
		}
	}
	return m
}

// delivery is a message for one client.
type delivery struct {
	*message
	qos          uint8
	retain, dup  bool
	fromRetained bool          // a new subscription gets it from the retained messages
	id           uint16        // the packet identifier
	subIDs       []uint32      // the identifiers of the matching subscriptions
	waited       time.Duration // since the message was published
	queue        string        // the queue group, if a shared subscription gets it live at QoS 1 or 2
	share        string        // the name of that group in permissions, at any QoS
	fromLeaf     bool          // see broker.Delivery.FromLeaf; set with queue
}

// expired reports whether the message has waited for longer than its publisher allowed.
func (d *delivery) expired() bool {
	return d.expires && d.waited/time.Second >= max(time.Duration(d.expiry), 1)
}

// head describes the PUBLISH for d. It may append the properties to buf.
func (c *conn) head(d *delivery, buf []byte) packet.PublishHead {
	h := packet.PublishHead{
		QoS:        d.qos,
		Dup:        d.dup,
		Retain:     d.retain,
		ID:         d.id,
		Topic:      d.topic,
		Properties: d.props,
	}
	if c.version == packet.V5 && (d.expires || len(d.subIDs) > 0) {
		h.Properties = d.appendProperties(buf)
		for _, id := range d.subIDs {
			h.Properties = h.Properties.AppendInt(packet.SubscriptionID, id)
		}
	}
	return h
}

// appendProperties appends the message's properties, with what remains of its expiry.
func (d *delivery) appendProperties(props packet.Properties) packet.Properties {
	props = append(props, d.props...)
	if d.expires {
		spent := min(d.waited/time.Second, time.Duration(d.expiry))
		props = props.AppendInt(packet.MessageExpiry, d.expiry-uint32(spent))
	}
	return props
}

// fits reports whether d, with a payload of size bytes, is within the client's Maximum Packet Size.
func (c *conn) fits(d *delivery, size int) bool {
	var buf [128]byte
	h := c.head(d, buf[:0])
	return h.Size(c.version, size) <= c.maxPacket
}

// dropTooLarge counts a message that exceeds the client's Maximum Packet Size. lost says whether
// its publisher had a promise of its delivery.
func (c *conn) dropTooLarge(name []byte, lost bool) {
	if lost {
		c.srv.lost(DropTooLarge)
	}
	c.srv.dropped(DropTooLarge, "account", c.acc.Name(), "mqtt_client", c.id, "topic", string(name))
}

// dropWithoutTopic is like dropTooLarge, for a subject to which no topic maps.
func (c *conn) dropWithoutTopic(subject string, lost bool) {
	if lost {
		c.srv.lost(DropNoTopic)
	}
	c.srv.dropped(DropNoTopic, "account", c.acc.Name(), "subject", subject)
}

// appendHead appends the PUBLISH for d, without its payload of size bytes. It reports false, and
// counts a drop, if the packet is too large for the client.
func (c *conn) appendHead(dst []byte, d *delivery, size int) (_ []byte, ok bool) {
	var buf [128]byte
	h := c.head(d, buf[:0])
	if h.Size(c.version, size) > c.maxPacket {
		c.dropTooLarge(d.topic, d.qos > 0 && !d.fromRetained)
		return dst, false
	}
	return h.Append(dst, c.version, size), true
}

// send queues d for the client, whatever its window. It reports false if it skips the message, because
// that has expired or is too large. A message that may have been sent before does not expire.
func (c *conn) send(d *delivery) bool {
	if d.expired() && !d.dup {
		return false
	}
	var buf [256]byte
	head, ok := c.appendHead(buf[:0], d, len(d.data))
	if ok {
		c.client.SendMessage(head, d.data)
	}
	return ok
}
