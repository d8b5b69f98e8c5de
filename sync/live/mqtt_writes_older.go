package live

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"strconv"

	"petiole/internal/broker"
	"petiole/internal/jetstream/api"
	"petiole/internal/protocol/wire"
	"petiole/sync/frame"
	"petiole/sync/internal/display"
)

// A hub without [frame.FeatureConfirm] takes an MQTT write as it takes a NATS client's. So the edge asks for the
// stream's acknowledgement with a reply subject, and lets the stream find repeats by their Nats-Msg-Id.

const (
	olderForRetained = "; retained MQTT messages cross only to subscribers, and absent MQTT sessions count as subscribers"
	olderForWrites   = "; an MQTT write to an import may arrive twice, and is not confirmed if it has a Response Topic"
)

// mqttLacks returns what MQTT lacks because the peer is older, or "".
func (l *Link) mqttLacks() string {
	switch {
	case l.mqtt.retained == nil || l.s.Has(frame.FeatureConfirm):
		return ""
	case l.id == nil && len(l.Settings().Imports) > 0:
		return olderForRetained + olderForWrites
	}
	return olderForRetained
}

// ackInbox returns the prefix of the subjects on which the hub's streams acknowledge. The link must be open.
func (l *Link) ackInbox() string {
	l.mqtt.inboxOnce.Do(func() {
		prefix := "_INBOX." + rand.Text() + "."
		l.mqtt.inbox = prefix
		sub, err := l.account.HandleLocal(prefix+"*", func(m *broker.Msg) { l.onPubAck(string(m.Subject[len(prefix):]), m.Data) })
		if err == nil { // the subject is valid
			context.AfterFunc(l.s.Context(), sub.Close)
		}
	})
	return l.mqtt.inbox
}

// askForPubAck prepares a write for an older hub. producer is the hash of the name in p.
func (l *Link) askForPubAck(m *broker.LeafMsg, number uint64, producer []byte, p *broker.Producer) {
	m.Reply = strconv.AppendUint([]byte(l.ackInbox()), number, 10)
	if p.Name != "" {
		m.Header = wire.WithHeader(nil, m.Header, "Nats-Msg-Id", fmt.Sprintf("%x-%d-%d", producer, p.Epoch, p.Seq))
	}
}

// onPubAck handles a response to a write. It ignores those of subscribers.
func (l *Link) onPubAck(token string, data []byte) {
	var ack api.PubAck
	number, err := strconv.ParseUint(token, 10, 64)
	if err != nil || json.Unmarshal(data, &ack) != nil || ack.Stream == "" && (ack.Error == nil || ack.Error.ErrCode == 0) {
		return
	}
	switch part := l.mqtt.writes.take(number); {
	case ack.Error == nil:
		part.Stored()
	case ack.Error.ErrCode == api.ErrStreamMessageExceedsMaximum.ErrCode, ack.Error.ErrCode == api.ErrStreamHeaderExceedsMaximum.ErrCode:
		part.Fail(broker.Rejected, display.Readable(ack.Error.Description))
	default:
		part.Fail(broker.Unavailable, display.Readable(ack.Error.Description))
	}
}
