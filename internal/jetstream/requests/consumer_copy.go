package requests

import (
	"math"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/nats/broker"
)

// CopiedThrough returns how far the mirror or source has copied that asks for the consumer cfg, or
// math.MaxUint64 if cfg does not show that.
func CopiedThrough(cfg *api.ConsumerConfig) uint64 {
	if cfg.DeliverPolicy == api.DeliverAll || cfg.DeliverPolicy == api.DeliverByStartSequence {
		return max(cfg.OptStartSeq, 1) - 1
	}
	return math.MaxUint64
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
		cfg.Heartbeat = max(cfg.Heartbeat, time.Second) // a durable consumer survives a restart, so its receiver need not notice one quickly
	}
	if resumes && cfg.Sourcing && cfg.Durable != "" { // the existing consumer continues at its ack floor
		cfg.DeliverPolicy, cfg.OptStartSeq, cfg.OptStartTime = old.DeliverPolicy, old.OptStartSeq, old.OptStartTime
		cfg.Heartbeat = old.Heartbeat // the heartbeat cannot be updated; the requester reads the actual value from the response
	}
}

// CheckTakeover refuses cfg, the consumer that a mirror or a source asks for, if another edge reads through
// old. Copies of one store ask for the same name, and would each get a part of the messages. listens
// reports whether old has a subscriber.
func CheckTakeover(cfg, old *api.ConsumerConfig, listens func() bool) error {
	if old == nil || !old.Sourcing || old.Durable == "" {
		return nil
	}
	holder, asker := old.Metadata[broker.OriginKey], cfg.Metadata[broker.OriginKey]
	if holder == "" || asker == "" || subject.Token(holder, 1) == subject.Token(asker, 1) || !listens() {
		return nil
	}
	refused := *api.ErrConsumerNameExist
	refused.Description += ": another edge reads through " + cfg.Name + ", because both stores come from one image; delete the copying stream at this edge, and create it again"
	return &refused
}

// DurableSuccessor returns the configuration of the durable consumer that replaces direct, the
// consumer of a mirror or a source, when a limits stream gets interest retention. It is the
// consumer that [AdaptToOrigin] would create for the same request then, except that it has no
// subscriber yet. The result is nil for any other consumer.
func DurableSuccessor(direct *api.ConsumerConfig, stream *api.StreamConfig) *api.ConsumerConfig {
	suffix := strings.LastIndexByte(direct.Name, '-')
	if !direct.Direct || !direct.Sourcing || suffix <= 0 {
		return nil
	}
	cfg := direct.Clone()
	cfg.Name, cfg.DeliverSubject = cfg.Name[:suffix], cfg.DeliverSubject+"_"
	AdaptToOrigin(cfg, nil, stream)
	return cfg
}
