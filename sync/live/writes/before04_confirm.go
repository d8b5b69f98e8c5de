package writes

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"strconv"

	"petiole/internal/broker"
	"petiole/internal/jetstream/api"
	"petiole/internal/protocol/wire"
	"petiole/sync/internal/display"
)

// A hub without [frame.FeatureConfirm] takes an MQTT write as it takes a NATS client's. So the edge asks for the
// stream's acknowledgement with a reply subject, and lets the stream find repeats by their Nats-Msg-Id.

// ackInbox returns the prefix of the subjects on which the hub's streams acknowledge. The link must be open.
func (c *Conn) ackInbox() string {
	c.inboxOnce.Do(func() {
		prefix := "_INBOX." + rand.Text() + "."
		c.inbox = prefix
		sub, err := c.link.Leaf().Account().HandleLocal(prefix+"*", func(m *broker.Msg) { c.onPubAck(string(m.Subject[len(prefix):]), m.Data) })
		if err == nil { // the subject is valid
			context.AfterFunc(c.s.Context(), sub.Close)
		}
	})
	return c.inbox
}

// askForPubAck prepares a write for a hub before 0.4. producer is the hash of the name in p.
func (c *Conn) askForPubAck(m *broker.LeafMsg, number uint64, producer []byte, p *broker.Producer) {
	m.Reply = strconv.AppendUint([]byte(c.ackInbox()), number, 10)
	if p.Name != "" {
		m.Header = wire.WithHeader(nil, m.Header, "Nats-Msg-Id", fmt.Sprintf("%x-%d-%d", producer, p.Epoch, p.Seq))
	}
}

// onPubAck handles a response to a write. It ignores those of subscribers.
func (c *Conn) onPubAck(token string, data []byte) {
	var ack api.PubAck
	number, err := strconv.ParseUint(token, 10, 64)
	if err != nil || json.Unmarshal(data, &ack) != nil || ack.Stream == "" && (ack.Error == nil || ack.Error.ErrCode == 0) {
		return
	}
	switch part := c.edge.confirmed.take(number); {
	case ack.Error == nil:
		part.Stored()
	case ack.Error.ErrCode == api.ErrStreamMessageExceedsMaximum.ErrCode, ack.Error.ErrCode == api.ErrStreamHeaderExceedsMaximum.ErrCode:
		part.Fail(broker.Rejected, display.Readable(ack.Error.Description))
	default:
		part.Fail(broker.Unavailable, display.Readable(ack.Error.Description))
	}
}
