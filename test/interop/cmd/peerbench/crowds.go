package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// The benchmark cases in this file have many streams, consumers or deleted messages. growth.go has
// the limits for their results.
const (
	caseConsumers = "many-consumers"
	caseStreams   = "many-streams"
	caseDeleted   = "deleted-details"

	prefixStop = "stop with "
)

// crowd returns the number of streams or consumers to create. It is 10,000 with the default
// -messages.
func (e *env) crowd() int { return e.messages / 100 }

// createConsumers creates durable consumers one at a time, numbered from the parameter from up to,
// but not including, the parameter to.
func createConsumers(ctx context.Context, s jetstream.Stream, from, to int, filter string) error {
	for i := from; i < to; i++ {
		cfg := jetstream.ConsumerConfig{Durable: fmt.Sprint("C", i), FilterSubject: filter, AckPolicy: jetstream.AckExplicitPolicy}
		if _, err := s.CreateConsumer(ctx, cfg); err != nil {
			return fmt.Errorf("create consumer %d: %w", i, err)
		}
	}
	return nil
}

// benchConsumers creates consumers on one stream.
func benchConsumers(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	js, err := e.publisher()
	if err != nil {
		return nil, 0, 0, err
	}
	// Raise the stream's consumer limit, because nats-server allows only 1,000 consumers by
	// default.
	s, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}, MaxConsumers: e.crowd()})
	if err != nil {
		return nil, 0, 0, fmt.Errorf("create stream: %w", err)
	}
	var ms []metric
	began := time.Now()
	for _, step := range steps(e.crowd()) {
		if err := createConsumers(ctx, s, step.from, step.to, ""); err != nil {
			return nil, 0, 0, err
		}
		ms = append(ms, millis(step.name, time.Since(began)))
	}
	return ms, 0, 0, nil
}

// benchStreams creates streams one at a time, gives each a new message, and stops the server.
func benchStreams(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	var ms []metric
	var creating time.Duration
	for _, step := range steps(e.crowd()) {
		js, err := e.publisher()
		if err != nil {
			return nil, 0, 0, err
		}
		began := time.Now()
		for i := step.from; i < step.to; i++ {
			cfg := jetstream.StreamConfig{Name: fmt.Sprint("S", i), Subjects: []string{fmt.Sprint("s.", i)}}
			if _, err := js.CreateStream(ctx, cfg); err != nil {
				return nil, 0, 0, fmt.Errorf("create stream %d: %w", i, err)
			}
		}
		creating += time.Since(began)
		if err := fill(ctx, js, step.to, func(i int) *nats.Msg { return &nats.Msg{Subject: fmt.Sprint("s.", i), Data: make([]byte, 100)} }); err != nil {
			return nil, 0, 0, err
		}
		began = time.Now()
		if err := e.stop(); err != nil {
			return nil, 0, 0, err
		}
		stopping := time.Since(began)
		if err := e.start(); err != nil {
			return nil, 0, 0, err
		}
		ms = append(ms, millis(step.name, creating), millis(prefixStop+step.name, stopping), millis("start with "+step.name, e.ready))
	}
	return ms, 0, 0, nil
}

// benchDeleted measures how long a long stream takes to list the few messages that were deleted
// from its middle.
func benchDeleted(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
	const deleted, asked = 10, 50
	js, err := e.publisher()
	if err != nil {
		return nil, 0, 0, err
	}
	s, err := js.CreateStream(ctx, jetstream.StreamConfig{Name: "S", Subjects: []string{"s"}})
	if err != nil {
		return nil, 0, 0, fmt.Errorf("create stream: %w", err)
	}
	n := e.messages * 3 / 10
	if err := fill(ctx, js, n, func(int) *nats.Msg { return &nats.Msg{Subject: "s", Data: make([]byte, 100)} }); err != nil {
		return nil, 0, 0, err
	}
	want := make([]uint64, deleted)
	for i := range want {
		want[i] = uint64(2 + i*n/deleted)
		if err := s.DeleteMsg(ctx, want[i]); err != nil {
			return nil, 0, 0, fmt.Errorf("delete message %d: %w", want[i], err)
		}
	}
	took := make([]time.Duration, asked)
	for i := range took {
		began := time.Now()
		info, err := s.Info(ctx, jetstream.WithDeletedDetails(true))
		if err != nil {
			return nil, 0, 0, err
		}
		took[i] = time.Since(began)
		if !slices.Equal(info.State.Deleted, want) {
			return nil, 0, 0, fmt.Errorf("the server lists %v as deleted, want %v", info.State.Deleted, want)
		}
	}
	slices.Sort(took)
	return []metric{millis("p50", took[asked/2])}, 0, 0, nil
}
