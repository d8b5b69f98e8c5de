package jetstream

import (
	"fmt"
	"sync/atomic"

	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/tenant"
)

// role holds this node's replica of a stream and, while the node leads the stream, the service that
// handles its clients.
type role struct {
	acc     *tenant.Account
	replica *replica.Replica
	// service is nil while this node is a follower of the stream. A stopped stream keeps its closed
	// service. The field changes under the replica's lock.
	service atomic.Pointer[service.Service]
	leading atomic.Bool // the service is open and not paused
	led     atomic.Bool // this node has served the stream at least once
	stopped bool        // the stream has stopped serving permanently; guarded by the replica's lock

	roles callbacks // callbacks for changes of leadership; see WatchRole
}

// Lead starts serving clients for an unreplicated stream. The engine does so for all such streams
// when it starts. Lead ignores a replicated stream, whose Raft log decides who leads.
func (s *Stream) Lead() error {
	if s.Replicated() {
		return nil
	}
	defer s.roles.call()
	if s.led.Load() && s.service.Load() == nil {
		// Wait until the previous service's proposals are applied, because the new service's
		// consumers must start from a state that includes them.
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
	if !s.led.Swap(true) { // when the stream first starts serving, no record is in flight yet, so its current state can be reported as durable
		st := s.replica.MeasureLocked()
		s.replica.Durable.Set(st)
		s.env.order.SetLast(s.replica.Group, st.Last)
	}
	return s.startLocked(&s.env.services)
}

func (s *role) startLocked(env *service.Env) error {
	svc, err := service.Start(env, s.replica, s.acc)
	s.service.Store(svc)
	s.leading.Store(err == nil)
	return err
}

// Follow stops serving clients, so that the stream only applies records. Waiting clients get a
// status that makes them retry, and consumers whose state is not in the log are deleted. For a
// memory stream Follow does nothing, because no other node has its messages.
func (s *role) Follow() {
	if !s.replica.Memory {
		s.Suspend()
	}
}

// Suspend stops serving clients as Follow does, but also works for a memory stream, which keeps its
// messages and loses its consumers.
func (s *role) Suspend() { s.endService((*service.Service).ResignLocked) }

// setPaused pauses the consumers for a leadership transfer, or resumes them. A paused stream does
// not count as leading, so requests and acknowledgements wait in the cluster's queues for the next
// leader.
func (s *role) setPaused(paused bool) {
	s.replica.Lock()
	defer s.replica.Unlock()
	if svc := s.activeLocked(); svc != nil {
		s.leading.Store(!paused)
		svc.Delivery.PauseLocked(paused)
	}
}

// endService discards the service, if it is open, and calls end to close it.
func (s *role) endService(end func(*service.Service)) {
	defer s.roles.call()
	s.replica.Lock()
	defer s.replica.Unlock()
	if svc := s.activeLocked(); svc != nil {
		s.leading.Store(false)
		s.service.Store(nil)
		end(svc)
	}
}

// stop closes the service permanently.
func (s *role) stop() {
	defer s.roles.call()
	s.replica.Lock()
	defer s.replica.Unlock()
	if svc := s.activeLocked(); svc != nil {
		svc.CloseLocked()
	}
	s.stopped = true
	s.leading.Store(false)
}

// stopReplaced permanently stops serving an imported stream that has been replaced. Unlike stop, it
// first tells the consumers that they have moved to the replacement.
func (s *role) stopReplaced() {
	s.replica.Lock()
	if svc := s.activeLocked(); svc != nil {
		svc.Delivery.MovedLocked()
	}
	s.replica.Unlock()
	s.stop()
}

// stopDeleted permanently stops serving a deleted stream. Unlike stop, it also ends the consumers.
func (s *role) stopDeleted() {
	defer s.roles.call()
	s.replica.Lock()
	defer s.replica.Unlock()
	if svc := s.activeLocked(); svc != nil {
		svc.DeleteLocked()
	}
	s.stopped = true
	s.leading.Store(false)
	s.replica.Consumers.Clear()
}

// serving returns the stream's service, which may be closed, or nil if this node is a follower. It
// waits for a service that is starting.
func (s *role) serving() *service.Service {
	if svc := s.service.Load(); svc != nil {
		return svc
	}
	s.replica.Lock()
	defer s.replica.Unlock()
	return s.service.Load()
}

// activeLocked returns the service if it is open, else nil.
func (s *role) activeLocked() *service.Service {
	if s.stopped {
		return nil
	}
	return s.service.Load()
}

// Leading reports whether this node serves the stream. It takes no lock.
func (s *role) Leading() bool { return s.leading.Load() && s.replica.Damage() == nil }

// WatchRole calls fn when this node may have started or stopped serving the stream, or the stream
// has stopped permanently. The calls continue until cancel is called. fn must not block.
func (s *role) WatchRole(fn func()) (cancel func()) { return s.roles.add(fn) }
