package requests

import (
	"slices"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/broker"
)

// ConsumerChange is a request to create or update a consumer, with the state needed to validate it.
type ConsumerChange struct {
	*api.CreateConsumerRequest
	Stream *api.StreamConfig
	Old    *api.ConsumerConfig // configuration of the existing consumer; nil if there is none
	Others []consumer.Other    // the other consumers, if the stream is a work queue
	Count  int                 // number of the stream's consumers that count against limits
	Full   bool                // the account has reached its consumer limit
	Limits consumer.Limits
	// Listens reports whether the existing consumer's deliver subject has a subscriber.
	Listens func() bool
}

// Resolve fills in the defaults of the requested configuration and validates it. same is true if
// the consumer already has this configuration.
func (c *ConsumerChange) Resolve() (same bool, err error) {
	cfg, old := &c.Config, c.Old
	if old != nil {
		cfg.PauseUntil = old.PauseUntil // keep the pause as it is: only CONSUMER.PAUSE changes it
		if cfg.Durable == "" {
			cfg.Durable = old.Durable // an update must not make the consumer ephemeral
		}
	}
	if refused := consumer.Defaults(cfg, c.Stream, c.Limits, c.Pedantic); refused != nil {
		return false, refused
	}
	if old != nil && cfg.Metadata[broker.OriginKey] != "" {
		c.keepOwner()
	}
	if old != nil && old.Equal(cfg) {
		return true, nil
	}
	if refused := consumer.Validate(cfg, c.Stream, c.Limits); refused != nil {
		return false, refused
	}
	switch {
	case old == nil && c.Action == api.ActionUpdate:
		return false, api.ErrConsumerDoesNotExist
	case old != nil && c.Action == api.ActionCreate:
		return false, api.ErrConsumerAlreadyExists
	case old == nil && !cfg.ForCopy() && (c.Full || c.Stream.MaxConsumers > 0 && c.Count >= c.Stream.MaxConsumers):
		return false, api.ErrMaximumConsumersLimit
	}
	if old != nil {
		if refused := consumer.ValidateUpdate(old, cfg, old.DeliverSubject != "" && c.Listens()); refused != nil {
			return false, refused
		}
	}
	if refused := consumer.ValidateWorkQueue(cfg, c.Stream, c.Others); refused != nil {
		return false, refused
	}
	return false, nil
}

// keepOwner leaves a push consumer with the end that has created it, if a request from the other end of a
// link edits it. The link has taken the inbox in the request for the sender's, and has recorded the sender
// as the origin. A request that only repeats the creation does move the consumer to its sender.
func (c *ConsumerChange) keepOwner() {
	cfg, old := &c.Config, c.Old
	if guard.MadeByLink(cfg.DeliverSubject) && guard.Inner(cfg.DeliverSubject) == old.DeliverSubject {
		unmoved := cfg.Clone()
		unmoved.DeliverSubject = old.DeliverSubject
		if c.Action != api.ActionUpdate && old.Equal(unmoved) {
			return
		}
		cfg.DeliverSubject = old.DeliverSubject
	}
	if cfg.DeliverSubject != old.DeliverSubject || !slices.Equal(cfg.Filters(), old.Filters()) {
		return // the sender has chosen what is delivered, or where
	}
	delete(cfg.Metadata, broker.OriginKey)
	if origin := old.Metadata[broker.OriginKey]; origin != "" {
		cfg.Metadata[broker.OriginKey] = origin
	}
}
