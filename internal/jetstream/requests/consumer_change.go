package requests

import (
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/consumer"
)

// ConsumerChange is a request to create or change a consumer, with what decides about it.
type ConsumerChange struct {
	*api.CreateConsumerRequest
	Stream *api.StreamConfig
	Old    *api.ConsumerConfig // of the consumer of that name; nil: there is none
	Others []consumer.Other    // of a work queue
	Count  int                 // of the stream's consumers
	Full   bool                // the account permits no more
	Limits consumer.Limits
	// Listens reports whether anyone listens where the old one delivers.
	Listens func() bool
}

// Resolve completes the configuration asked for, or refuses it. same: the consumer has it
// already.
func (c *ConsumerChange) Resolve() (same bool, err error) {
	cfg, old := &c.Config, c.Old
	if old != nil {
		cfg.PauseUntil = old.PauseUntil // CONSUMER.PAUSE alone changes it
		if cfg.Durable == "" {
			cfg.Durable = old.Durable // or it would be gone soon after its clients
		}
	}
	if refused := consumer.Defaults(cfg, c.Stream, c.Limits, c.Pedantic); refused != nil {
		return false, refused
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
	case old == nil && (c.Full || c.Stream.MaxConsumers > 0 && c.Count >= c.Stream.MaxConsumers):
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
