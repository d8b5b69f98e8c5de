package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// readerBenches returns the cases in which one client reads a filled stream to its end.
func readerBenches() []benchCase {
	return []benchCase{
		{name: "fetch-2", extra: time.Minute, run: benchFetch(2, acknowledge)},
		{name: "fetch-40", extra: time.Minute, run: benchFetch(40, acknowledge)},
		{name: "fetch-2-confirmed-always", syncAlways: true, extra: 2 * time.Minute, run: benchFetch(2, confirm)},
		{name: "ordered-256B", extra: time.Minute, run: benchOrdered(500_000, 256)},
		{name: "ordered-96KiB", extra: time.Minute, run: benchOrdered(4000, 96<<10)},
	}
}

// ackFunc acknowledges a message.
type ackFunc func(context.Context, jetstream.Msg) error

func acknowledge(_ context.Context, msg jetstream.Msg) error { return msg.Ack() }

// confirm acknowledges a message, and waits until the server has confirmed that.
func confirm(ctx context.Context, msg jetstream.Msg) error { return msg.DoubleAck(ctx) }

// fillStream stores n random payloads of that size in the stream.
func (e *env) fillStream(ctx context.Context, n, size int) (jetstream.JetStream, payloads, error) {
	stored := e.usePayloads(size)
	js, publish, err := e.async(ctx)
	if err != nil {
		return nil, stored, err
	}
	if _, err := publish(func(sent int) bool { return sent < n }); err != nil {
		return nil, stored, fmt.Errorf("fill the stream: %w", err)
	}
	return js, stored, nil
}

// benchFetch is a worker with a durable consumer that asks for one small batch after the other.
// The case js-consume has large batches.
func benchFetch(batch int, ack ackFunc) benchFunc {
	const fetches, size = 4000, 200
	return func(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
		js, stored, err := e.fillStream(ctx, fetches*batch, size)
		if err != nil {
			return nil, 0, 0, err
		}
		consumer, err := js.CreateConsumer(ctx, "BENCH", jetstream.ConsumerConfig{Durable: "worker"})
		if err != nil {
			return nil, 0, 0, err
		}
		return e.measureOnce(fetches*batch, func() error {
			got := 0
			for i := range fetches {
				msgs, err := consumer.Fetch(batch, jetstream.FetchMaxWait(5*time.Second))
				if err != nil {
					return err
				}
				for msg := range msgs.Messages() {
					if err := errors.Join(stored.check(got, msg.Data()), ack(ctx, msg)); err != nil {
						return err
					}
					got++
				}
				if want := (i + 1) * batch; got != want {
					return errors.Join(fmt.Errorf("the fetches have brought %d of %d messages", got, want), msgs.Error())
				}
			}
			return nil
		})
	}
}

// benchOrdered reads n messages of that size with an ordered consumer.
func benchOrdered(n, size int) benchFunc {
	return func(ctx context.Context, e *env) ([]metric, int, time.Duration, error) {
		js, stored, err := e.fillStream(ctx, n, size)
		if err != nil {
			return nil, 0, 0, err
		}
		return e.measureOnce(n, func() error {
			msgs, err := readInOrder(ctx, js, "BENCH", min(jetstream.DefaultMaxMessages, e.window))
			if err != nil {
				return err
			}
			defer msgs.Stop()
			for i := range n {
				msg, err := msgs.Next()
				if err != nil {
					return fmt.Errorf("%d of %d messages arrived: %w", i, n, err)
				}
				if err := stored.check(i, msg.Data()); err != nil {
					return err
				}
			}
			return nil
		})
	}
}

// readInOrder starts an ordered consumer that asks for at most window messages ahead. It stops when
// ctx ends.
func readInOrder(ctx context.Context, js jetstream.JetStream, stream string, window int) (jetstream.MessagesContext, error) {
	consumer, err := js.OrderedConsumer(ctx, stream, jetstream.OrderedConsumerConfig{})
	if err != nil {
		return nil, err
	}
	msgs, err := consumer.Messages(jetstream.PullMaxMessages(window))
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, msgs.Stop)
	return msgs, nil
}
