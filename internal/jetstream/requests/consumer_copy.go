package requests

import (
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/wire"
)

// CheckIdentity refuses a request if its Nats-Stream-Identity header differs from identity, which
// is the identity of the addressed stream.
func CheckIdentity(header []byte, identity string) error {
	if want, _ := wire.HeaderValue(header, api.HeaderStreamIdentity); len(want) > 0 && string(want) != identity {
		return api.ErrConsumerStreamIdentityMismatch.With("msg", identity)
	}
	return nil
}

// AdaptToOrigin adjusts cfg, the consumer that a mirror or a source asks for, to the retention
// policy of the stream being copied. old is the existing consumer of that name, or nil.
//
// A stream with limits retention keeps its messages regardless of consumers, so each request gets a
// new consumer. An interest or work-queue stream must keep its messages until they are copied, so
// its consumer is durable and requires acknowledgements.
func AdaptToOrigin(cfg, old *api.ConsumerConfig, stream *api.StreamConfig) {
	resumes := old != nil && old.Sourcing && old.Durable != ""
	switch {
	case !cfg.Direct || !cfg.Sourcing || cfg.Name == "":
	case stream.Retention == api.LimitsPolicy && !resumes:
		cfg.Name += "-" + consumer.NewName()
		return
	default:
		cfg.Direct, cfg.Durable, cfg.AckPolicy = false, cfg.Name, api.AckFlowControl
		cfg.AckWait, cfg.MaxDeliver, cfg.InactiveThreshold = 0, 0, 0
	}
	if resumes && cfg.Sourcing && cfg.Durable != "" { // the existing consumer continues at its ack floor
		cfg.DeliverPolicy, cfg.OptStartSeq, cfg.OptStartTime = old.DeliverPolicy, old.OptStartSeq, old.OptStartTime
		cfg.Heartbeat = old.Heartbeat // the heartbeat cannot be updated; the requester reads the actual value from the response
	}
}
