package jetstream

import (
	"fmt"

	"petiole/internal/jetstream/service"
)

// Lead starts a service for the stream. An engine leads all its streams from the start.
func (s *Stream) Lead() error {
	if s.led.Load() && s.service.Load() == nil {
		// The new consumers must start behind the previous term's proposals.
		if err := s.env.order.Commit(); err != nil {
			return fmt.Errorf("stream %q: %w", s.Name(), err)
		}
	}
	s.replica.Lock()
	defer s.replica.Unlock()
	return s.leadLocked()
}

func (s *Stream) leadLocked() error {
	if s.stopped || s.service.Load() != nil {
		return nil
	}
	if !s.led.Swap(true) { // no record is in flight
		st := s.replica.MeasureLocked()
		s.replica.Durable.Set(st)
		s.env.order.SetLast(s.replica.Group, st.Last)
	}
	svc, err := service.Start(&s.env.services, s.replica, s.acc)
	s.service.Store(svc)
	return err
}

// Follow discards the service, and the stream only applies records. Waiting clients are told to
// ask again, and unlogged consumers end. A stream in memory has no other copy and keeps serving.
func (s *Stream) Follow() {
	s.replica.Lock()
	defer s.replica.Unlock()
	if svc := s.activeLocked(); svc != nil && !s.replica.Memory {
		s.service.Store(nil)
		svc.ResignLocked()
	}
}

// stop closes the service for good.
func (s *Stream) stop() {
	s.replica.Lock()
	defer s.replica.Unlock()
	if svc := s.activeLocked(); svc != nil {
		svc.CloseLocked()
	}
	s.stopped = true
}

// stopDeleted is stop for a deleted stream. It also ends the consumers.
func (s *Stream) stopDeleted() {
	s.replica.Lock()
	defer s.replica.Unlock()
	if svc := s.activeLocked(); svc != nil {
		svc.DeleteLocked()
	}
	s.stopped = true
	s.replica.Consumers.Clear()
}

// serving returns the service, which may be closed, or nil if the stream follows. It waits for a
// service that is starting.
func (s *Stream) serving() *service.Service {
	if svc := s.service.Load(); svc != nil {
		return svc
	}
	s.replica.Lock()
	defer s.replica.Unlock()
	return s.service.Load()
}

// activeLocked returns the service if it is open, else nil.
func (s *Stream) activeLocked() *service.Service {
	if s.stopped {
		return nil
	}
	return s.service.Load()
}
