package main

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

// searchCases are the cases "wait-*" in which the busy stream has much to search or to count.
func searchCases() []waitCase {
	all := func(n int) int { return n }
	return []waitCase{
		{
			name: "purge-wildcard-keep", subjects: few, left: func(n int) int { return n - n/2 + 10 },
			begin: purge(jetstream.WithPurgeSubject("busy.*.1"), jetstream.WithPurgeKeep(10)),
		},
		{
			name: "watch", subjects: all, left: all, cfg: jetstream.StreamConfig{MaxMsgsPerSubject: 1},
			begin: func(ctx context.Context, _ jetstream.JetStream, s jetstream.Stream) error {
				_, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{
					FilterSubject: "busy.7.*", DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy,
					AckPolicy: jetstream.AckNonePolicy, MemoryStorage: true,
				})
				return err
			},
		},
		{
			name: "broad-filter", subjects: halfAsMany, left: all,
			begin: fetchFromNew(jetstream.ConsumerConfig{FilterSubject: "busy.*.1"}),
		},
		{
			name: "last-per-subject", subjects: halfAsMany, left: all,
			begin: fetchFromNew(jetstream.ConsumerConfig{FilterSubject: "busy.*.1", DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy}),
		},
		expiryBesideBacklogs(),
	}
}

// fetchFromNew returns a function that creates a file-backed consumer and fetches its first
// messages.
func fetchFromNew(cfg jetstream.ConsumerConfig) func(context.Context, jetstream.JetStream, jetstream.Stream) error {
	return func(ctx context.Context, _ jetstream.JetStream, s jetstream.Stream) error {
		c, err := s.CreateConsumer(ctx, cfg)
		if err != nil {
			return err
		}
		batch, err := c.FetchNoWait(500)
		if err != nil {
			return err
		}
		for range batch.Messages() {
		}
		return batch.Error()
	}
}

// expiryBesideBacklogs returns the case in which a few old messages expire one by one, while
// filtered consumers are positioned in the middle of the stream.
func expiryBesideBacklogs() waitCase {
	const old, apart, consumers = 100, 30 * time.Millisecond, 20
	var oldest time.Time
	return waitCase{
		name: "expiry-backlogs", subjects: few, left: func(n int) int { return n },
		prepare: func(ctx context.Context, e *env, js jetstream.JetStream, s jetstream.Stream) error {
			oldest = time.Now()
			for range old {
				if _, err := js.Publish(ctx, "busy.old", nil); err != nil {
					return err
				}
				time.Sleep(apart)
			}
			time.Sleep(time.Second) // leave a gap after the old messages, so that the later ones expire only after the measurement
			for i := range min(consumers, e.crowd()) {
				if _, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{
					Durable: fmt.Sprint("c", i), FilterSubject: "busy.*.1",
					DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: uint64(old + e.messages/2),
				}); err != nil {
					return err
				}
			}
			return nil
		},
		begin: change(func(c *jetstream.StreamConfig) { c.MaxAge, c.Duplicates = time.Since(oldest), time.Second }),
	}
}
