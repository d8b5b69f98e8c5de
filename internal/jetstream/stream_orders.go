package jetstream

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/nats/broker"
	"petiole/storage"
)

// This file has the methods through which the server writes receipts and removes orders. Clients can do neither.

// Append stores messages, whatever subjects the stream has, and returns when they are durable. After an error, some
// may be stored.
func (s *Stream) Append(ctx context.Context, msgs ...storage.Message) error {
	svc := s.serving()
	if svc == nil {
		return api.ErrClusterNotAvail
	}
	results := make(chan []broker.Lack, len(msgs))
	for _, m := range msgs {
		part := broker.NewPart(broker.Producer{}, func(lacks []broker.Lack) { results <- lacks })
		svc.Intake.Store(part, []byte(m.Subject), m.Header, m.Data)
	}
	svc.Intake.Kick()
	for range msgs {
		select {
		case lacks := <-results:
			if len(lacks) > 0 {
				return errors.New(lacks[0].Reason)
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return s.Sync()
}

// removalsAtOnce is the number of removals that may share a commit.
const removalsAtOnce = 256

// Removal names an order that a receipt has closed.
type Removal struct {
	Seq       uint64
	Cancelled bool // it may be sent again with its ID
}

// Remove deletes messages without erasing them. It skips those that are gone.
func (s *Stream) Remove(list []Removal) error {
	for chunk := range slices.Chunk(list, removalsAtOnce) {
		errs := make([]error, len(chunk))
		var proposed sync.WaitGroup
		for i, r := range chunk {
			proposed.Go(func() {
				err := proposal.Err(s.propose((&command.DeleteMsg{Seq: r.Seq, Forget: r.Cancelled}).AppendTo(nil)))
				if !errors.Is(err, api.ErrSequenceNotFound) {
					errs[i] = err
				}
			})
		}
		proposed.Wait()
		if err := cmp.Or(errs...); err != nil {
			return err
		}
	}
	return nil
}
