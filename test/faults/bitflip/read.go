//go:build linux

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/storage/stamp"
	"petiole/test/faults/rig"
)

// answerTimeout is how long a pull request may stay unanswered before its consumer is assumed to be
// deleted.
const answerTimeout = 15 * time.Second

// errGone says that a consumer is not there any more.
var errGone = errors.New("the consumer is gone")

// readAll reads a stream to its end. If a repair of the stream deletes the consumer that readAll
// uses, readAll creates another.
//
// It sends its own pull requests, because the client library abandons a no-wait request after a
// second and then loses later deliveries.
func readAll(ctx context.Context, nc *nats.Conn, s jetstream.Stream, fn func(seq uint64, sum rig.Sum, subject string)) error {
	next := uint64(1)
	for {
		c, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{
			AckPolicy: jetstream.AckNonePolicy, DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: next,
			MemoryStorage: true, InactiveThreshold: 5 * time.Minute,
		})
		if err == nil {
			info := c.CachedInfo()
			err = pullAll(ctx, nc, info.Stream, info.Name, func(m *nats.Msg, seq uint64) {
				fn(seq, rig.SumOf(m.Subject, m.Header, m.Data), m.Subject)
				next = seq + 1
			})
			if err == nil {
				return nil
			}
		}
		if !errors.Is(err, errGone) {
			return fmt.Errorf("read from %d on: %w", next, err)
		}
		if err := idle(ctx, 50*time.Millisecond); err != nil {
			return fmt.Errorf("read from %d on: %w: %w", next, errGone, err)
		}
	}
}

// pullAll passes a consumer's messages to fn until none is left.
func pullAll(ctx context.Context, nc *nats.Conn, stream, consumer string, fn func(m *nats.Msg, seq uint64)) error {
	const batch = 5000
	request, err := json.Marshal(map[string]any{"batch": batch, "no_wait": true})
	if err != nil {
		return err
	}
	inbox := nc.NewRespInbox()
	sub, err := nc.SubscribeSync(inbox)
	if err != nil {
		return err
	}
	defer func() { _ = sub.Unsubscribe() }()
	if err := sub.SetPendingLimits(-1, -1); err != nil {
		return err
	}
	for {
		if err := nc.PublishRequest("$JS.API.CONSUMER.MSG.NEXT."+stream+"."+consumer, inbox, request); err != nil {
			return err
		}
		for range batch {
			wait, cancel := context.WithTimeout(ctx, answerTimeout)
			m, err := sub.NextMsgWithContext(wait)
			cancel()
			switch {
			case ctx.Err() != nil:
				return ctx.Err()
			case errors.Is(err, context.DeadlineExceeded), errors.Is(err, nats.ErrNoResponders):
				return errGone
			case err != nil:
				return err
			}
			if status := m.Header.Get("Status"); status == "404" {
				return nil
			} else if status != "" {
				return fmt.Errorf("%w: %s %s", errGone, status, m.Header.Get("Description"))
			}
			meta, err := m.Metadata()
			if err != nil {
				return err
			}
			if origin := m.Header.Get(stamp.HeaderSequence); m.Subject != stream+after && slices.Contains(arrived, stream) && origin != fmt.Sprint(meta.Sequence.Stream) {
				return fmt.Errorf("sequence %d has the origin %q", meta.Sequence.Stream, origin)
			}
			fn(m, meta.Sequence.Stream)
		}
	}
}
