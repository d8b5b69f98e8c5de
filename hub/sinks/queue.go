package sinks

import (
	"context"
	"errors"
	"fmt"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/erasure"
	"petiole/internal/nats/access/accounts"
	"petiole/node/deliver"
)

// An erasure also covers the copies in the queue of MQTT, which another node may lead.

const (
	queueService = "sinks.queue"
	queueTimeout = 10 * time.Second
)

// queueStep names a method of [petiole/hub/sinks/sink.Queue].
type queueStep string

const (
	listUnsent   queueStep = "unsent"
	eraseRemoved queueStep = "erase"
	checkErased  queueStep = "erased"
)

type queueRequest struct {
	Stream accounts.StreamID `json:"stream"`
	Step   queueStep         `json:"step"`
}

type queueAnswer struct {
	Unsent map[string][]uint64 `json:"unsent,omitempty"`
	Waits  *erasure.WaitError  `json:"waits,omitempty"`
}

// mqttQueue implements [petiole/hub/sinks/sink.Queue] for one stream.
type mqttQueue struct {
	*Feature
	stream accounts.StreamID
}

func (q mqttQueue) Unsent(ctx context.Context) (map[string][]uint64, error) {
	return q.ask(ctx, listUnsent)
}

func (q mqttQueue) EraseRemoved(ctx context.Context) error {
	_, err := q.ask(ctx, eraseRemoved)
	return err
}

func (q mqttQueue) Erased(ctx context.Context) error {
	_, err := q.ask(ctx, checkErased)
	return err
}

func (q mqttQueue) ask(ctx context.Context, step queueStep) (map[string][]uint64, error) {
	account := q.stream.Account
	_, offline := q.host.Engine.OfflineSpec(account, api.MQTTQueue)
	if !offline && q.host.Streams().Config(account, api.MQTTQueue) == nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, queueTimeout)
	defer cancel()
	a, err := q.queue.AtLeader(ctx, accounts.StreamOf(account, api.MQTTQueue), queueRequest{q.stream, step})
	switch {
	case err != nil:
		return nil, fmt.Errorf("stream %s may have copies, and does not answer: %w", api.MQTTQueue, err)
	case a.Waits != nil:
		return nil, a.Waits
	}
	return a.Unsent, nil
}

func (s *Feature) answerQueue(ctx context.Context, req queueRequest) (a queueAnswer, err error) {
	h := s.host
	if h.Engine == nil {
		return a, api.ErrClusterNotAvail
	}
	queue, ok := h.Engine.StreamOf(req.Stream.Account, api.MQTTQueue)
	switch {
	case !ok || !queue.Leading():
		err = api.ErrClusterNotAvail
	case req.Step == listUnsent:
		a.Unsent, err = deliver.Unsent(h.Engine, req.Stream)
	case req.Step == eraseRemoved:
		err = queue.EraseRemoved(ctx)
	default:
		err = queue.Erased(ctx)
	}
	if waits, ok := errors.AsType[*erasure.WaitError](err); ok {
		return queueAnswer{Waits: waits}, nil
	}
	return a, err
}
