package service

import (
	"log/slog"
	"strconv"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/wire"
)

// republisher publishes stored messages again under a transformed subject.
type republisher struct {
	name        string
	transform   *stream.Transform // nil: disabled
	headersOnly bool
}

func newRepublisher(r *replica.Replica, log *slog.Logger) republisher {
	cfg := r.Config().RePublish
	if cfg == nil {
		return republisher{}
	}
	t, err := stream.NewTransform(cfg.Source, cfg.Destination)
	if err != nil { // unexpected: the API request validated the transform
		log.Error("messages are not republished", "stream", r.ID.String(), "err", err)
	}
	return republisher{r.ID.Name, t, cfg.HeadersOnly}
}

func (p *republisher) enabled() bool { return p.transform != nil }

// send republishes the messages that a record stored.
func (p *republisher) send(pub *broker.Publisher, r *stream.Result) {
	for i := range r.Stored {
		p.sendOne(pub, &r.Stored[i])
	}
}

func (p *republisher) sendOne(pub *broker.Publisher, m *stream.StoredMsg) {
	to, ok := p.transform.Apply(m.Subject)
	if !ok {
		return
	}
	kv := append(requests.Describe(p.name, &m.Message), requests.HeaderLastSeq, strconv.FormatUint(m.Prev, 10))
	data := m.Data
	if p.headersOnly {
		kv = append(kv, "Nats-Msg-Size", strconv.Itoa(len(data)))
		data = nil
	}
	header := m.Header
	if hasOrigin(header) {
		header = withLastHeader(header, command.HeaderRepublished, to) // see [Intake.storedHeader]
	}
	if _, retained := wire.HeaderValue(header, mqttheader.Retain); retained { // this server does not retain the copy, so no other must
		header = wire.WithoutHeader(nil, header, mqttheader.Retain)
	}
	pub.Publish(to, "", wire.WithHeader(nil, header, kv...), data)
}
