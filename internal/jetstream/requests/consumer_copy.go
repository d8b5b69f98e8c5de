package requests

import (
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/wire"
)

// CheckIdentity refuses a request whose header expects a stream with another identity.
func CheckIdentity(header []byte, identity string) error {
	if want, _ := wire.HeaderValue(header, api.HeaderStreamIdentity); len(want) > 0 && string(want) != identity {
		return api.ErrConsumerStreamIdentityMismatch.With("msg", identity)
	}
	return nil
}

// AdaptToOrigin adapts the consumer that a mirror or a source asks for to the stream that it reads.
// old is the existing consumer of that name, or nil.
//
// A stream with limits retention keeps its messages anyway, so each request gets a new consumer.
// Other streams must keep them until they are copied, so their consumer is durable and takes
// acknowledgements.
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
