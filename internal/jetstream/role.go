package jetstream

import (
	"fmt"

	"petiole/internal/jetstream/service"
)

// Lead starts a service for a local stream. An engine leads those from the start, and a
// replicated one when its log says so.
func (s *Stream) Lead() error {
	if s.Replicated() {
		return nil
	}
	defer s.roleChanged()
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
	return s.startLocked(&s.env.services)
}

func (s *Stream) startLocked(env *service.Env) error {
	svc, err := service.Start(env, s.replica, s.acc)
	s.service.Store(svc)
	s.leading.Store(err == nil)
	return err
}

// Follow discards the service, and the stream only applies records. Waiting clients are told to
// ask again, and unlogged consumers end. A stream in memory has no other copy and keeps serving.
func (s *Stream) Follow() {
	if !s.replica.Memory {
		s.endService((*service.Service).ResignLocked)
	}
}

// endService discards an open service, which end closes.
func (s *Stream) endService(end func(*service.Service)) {
	defer s.roleChanged()
	s.replica.Lock()
	defer s.replica.Unlock()
	if svc := s.activeLocked(); svc != nil {
		s.leading.Store(false)
		s.service.Store(nil)
		end(svc)
	}
}

// stop closes the service for good.
func (s *Stream) stop() {
	defer s.roleChanged()
	s.replica.Lock()
	defer s.replica.Unlock()
	if svc := s.activeLocked(); svc != nil {
		svc.CloseLocked()
	}
	s.stopped = true
	s.leading.Store(false)
}

// stopDeleted is stop for a deleted stream. It also ends the consumers.
func (s *Stream) stopDeleted() {
	defer s.roleChanged()
	s.replica.Lock()
	defer s.replica.Unlock()
	if svc := s.activeLocked(); svc != nil {
		svc.DeleteLocked()
	}
	s.stopped = true
	s.leading.Store(false)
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

// Leading reports whether this node serves the stream. It takes no lock.
func (s *Stream) Leading() bool { return s.leading.Load() && s.replica.Damage() == nil }

// WatchRole calls fn when Leading may have changed or the stream has stopped for good, until cancel
// is called. fn must not block.
func (s *Stream) WatchRole(fn func()) (cancel func()) { return s.roles.add(fn) }

func (s *Stream) roleChanged() { s.roles.call() }
