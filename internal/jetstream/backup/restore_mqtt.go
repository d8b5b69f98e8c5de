package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"iter"
	"strconv"
	"strings"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/jetstream/natsformat"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/topic"
	"petiole/internal/nats/wire"
)

// The backup of an account includes its MQTT streams, and the nats tool stops at the first stream
// that it cannot restore. So a restore accepts them, but takes only retained messages from the backup.
// Sessions are in no backup: a forged one could use another user's rights.

// loadMQTT is like Load, for an MQTT stream.
func (r *Restore) loadMQTT(ctx context.Context, from natsformat.Reader) error {
	b := &MQTTReader{Reader: from, queue: mqttsession.IsQueue(r.cfg)}
	if err := r.Load(ctx, b); err != nil {
		return err
	}
	if id := r.name(); b.queue {
		r.o.Log.Warn("a stream's backup has no MQTT sessions, so clients start new ones without their queued messages; `storage backup` keeps both", "stream", id, "messages", b.Skipped)
	} else if b.Skipped > 0 {
		r.o.Log.Warn("some retained MQTT messages are invalid, and are not restored", "stream", id, "messages", b.Skipped, "first", b.FirstSkipped)
	}
	return nil
}

// natsRetainedPrefix begins the subjects of nats-server's retained messages, which have another form.
const natsRetainedPrefix = "$MQTT.rmsgs."

// MQTTReader yields the retained messages in the backup of an MQTT stream, and nothing else. It
// converts those of nats-server.
type MQTTReader struct {
	natsformat.Reader
	queue bool
	// Skipped counts the messages that are left out, and Cleared those of nats-server that only
	// say that a topic has no retained message.
	Skipped, Cleared uint64
	FirstSkipped     string // the subject of the first such message
}

// Stream implements [natsformat.Reader].
func (b *MQTTReader) Stream() natsformat.Stream {
	return natsformat.Stream{State: b.Reader.Stream().State}
}

// Consumers implements [natsformat.Reader].
func (b *MQTTReader) Consumers(natsformat.Detail) iter.Seq2[*natsformat.Consumer, error] {
	return func(func(*natsformat.Consumer, error) bool) {}
}

// Next implements [natsformat.Reader].
func (b *MQTTReader) Next() (*natsformat.Message, error) {
	for {
		m, err := b.Reader.Next()
		if err != nil {
			return nil, err
		}
		saved, foreign := m.Subject, strings.HasPrefix(m.Subject, natsRetainedPrefix)
		if foreign {
			m = convertRetained(m)
		}
		switch {
		case b.queue || m == nil:
			b.skip(saved)
		case foreign && len(m.Data) == 0:
			b.Cleared++
		case !subject.ValidLiteral(m.Subject) || !guard.Retainable(m.Subject):
			b.skip(saved)
		default:
			return m, nil
		}
	}
}

func (b *MQTTReader) skip(subj string) {
	b.Skipped, b.FirstSkipped = b.Skipped+1, cmp.Or(b.FirstSkipped, subj)
}

// convertRetained returns a retained message of nats-server as the engine stores it, or nil if it is
// invalid. nats-server keeps the flags of the PUBLISH packet in a header, or in older messages in JSON.
func convertRetained(m *natsformat.Message) *natsformat.Message {
	saved := struct {
		Flags uint64 `json:"flags"`
		Data  []byte `json:"msg"`
	}{}
	var err error
	if flags, ok := wire.HeaderValue(m.Header, mqttheader.RetainedFlags); ok {
		saved.Data = m.Data
		saved.Flags, err = strconv.ParseUint(strings.TrimPrefix(string(flags), "-"), 16, 4)
	} else {
		err = json.Unmarshal(m.Data, &saved)
	}
	qos := saved.Flags >> 1 & 3
	if err != nil || qos > 2 {
		return nil
	}
	tokens := strings.Split(strings.TrimPrefix(m.Subject, natsRetainedPrefix), ".")
	for i, token := range tokens {
		if token == "*" || token == ">" { // nats-server does not escape these levels
			tokens[i] = string(topic.AppendSubject(nil, token))
		}
	}
	return &natsformat.Message{
		Sequence: m.Sequence, Time: m.Time, Subject: strings.Join(tokens, "."), Data: saved.Data,
		Header: wire.AppendHeader(nil, mqttheader.QoS, strconv.FormatUint(qos, 10)),
	}
}
