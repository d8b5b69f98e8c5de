package jetstream

import (
	"context"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/stream"
)

// This file has the methods through which an export's reducer uses its derived stream; see
// [api.MetaDerived].

// StoreReduced stores a reducer's results and state, and returns when they are durable.
func (s *Stream) StoreReduced(ctx context.Context, c *command.Reduced, may service.Overdraft) error {
	svc := s.serving()
	if svc == nil {
		return api.ErrStreamNotFound
	}
	if err := svc.Intake.StoreReduced(ctx, c, may); err != nil {
		return err
	}
	return s.Sync()
}

// ReducerState returns the state that StoreReduced has stored. It may not be durable yet.
func (s *Stream) ReducerState() stream.ReducerState {
	s.replica.Lock()
	defer s.replica.Unlock()
	return s.replica.Machine.ReducerState()
}

// Now reads the clock that gives messages their timestamps.
func (s *Stream) Now() time.Time { return s.env.clock.Now() }
