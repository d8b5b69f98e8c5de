//go:build linux

package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

const readerName = "reader"

// reader consumes the stream that the test publishers fill, through one durable consumer.
type reader struct {
	mu        sync.Mutex
	seen      map[uint64]string    // for each stream sequence, the ID of the publish that was delivered under it
	confirmed map[uint64]time.Time // for each stream sequence, when the cluster confirmed the consumer's acknowledgement
	repeated  []uint64             // sequences that were delivered again, to a pull request made after their acknowledgement was confirmed
	changed   []uint64             // sequences that were delivered more than once, with different contents
}

func (r *reader) create(ctx context.Context, c *rig.Cluster) error {
	r.seen, r.confirmed = map[uint64]string{}, map[uint64]time.Time{}
	return c.Ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		_, err := js.CreateConsumer(ctx, ledgerStream, jetstream.ConsumerConfig{Durable: readerName, AckWait: time.Second})
		return err
	})
}

// step fetches messages and acknowledges them. It waits for confirmation of the last
// acknowledgement.
func (r *reader) step(ctx context.Context, js jetstream.JetStream) error {
	c, err := js.Consumer(ctx, ledgerStream, readerName)
	if err != nil {
		return err
	}
	asked := time.Now()
	batch, err := c.Fetch(200, jetstream.FetchMaxWait(50*time.Millisecond))
	if err != nil {
		return err
	}
	var last jetstream.Msg
	var seq uint64
	for m := range batch.Messages() {
		meta, err := m.Metadata()
		if err == nil && last != nil {
			err = last.Ack()
		}
		if err != nil {
			return err
		}
		last, seq = m, meta.Sequence.Stream
		r.delivered(seq, m.Headers().Get(rig.AttemptHeader), asked)
	}
	if last == nil {
		return batch.Error()
	}
	if err := last.DoubleAck(ctx); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.confirmed[seq] = time.Now()
	return nil
}

func (r *reader) delivered(seq uint64, publish string, asked time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if at, ok := r.confirmed[seq]; ok && at.Before(asked) {
		r.repeated = append(r.repeated, seq)
	}
	if was, ok := r.seen[seq]; ok && was != publish {
		r.changed = append(r.changed, seq)
	}
	r.seen[seq] = publish
}

// check consumes the remaining messages, and compares all deliveries with the stream's contents.
func (r *reader) check(ctx context.Context, c *rig.Cluster, held []rig.Held, mayRepeat bool) error {
	err := c.Ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		for _, h := range held {
			for r.seen[h.Seq] == "" {
				if err := r.step(ctx, js); err != nil {
					return fmt.Errorf("the consumer does not get sequence %d: %w", h.Seq, err)
				}
			}
			if r.seen[h.Seq] != h.Attempt {
				r.changed = append(r.changed, h.Seq)
			}
		}
		return nil
	})
	switch {
	case len(r.changed) > 0:
		return fmt.Errorf("the consumer got other messages than the stream holds at %v", r.changed)
	case len(r.repeated) > 0 && !mayRepeat:
		return fmt.Errorf("the consumer got %v again after their acknowledgements were confirmed", r.repeated)
	}
	return err
}
