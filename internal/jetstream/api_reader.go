package jetstream

import (
	"petiole/internal/jetstream/imports"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
)

// reader returns a reader that hides expired messages. Expired messages stay in the store for a
// moment, because they are removed in batches.
func (s *Stream) reader() *requests.Reader {
	r := &requests.Reader{Store: s.replica.Store, Expired: s.expired, SkipExpired: s.behindExpired, Pin: s.replica.Pin}
	if s.Replicated() {
		r.Damage = s.unreadable
	}
	if s.replica.Config().Import != nil {
		r.Missing = func(from uint64) error { return imports.Missing(s.replica, from) }
	}
	return r
}

// unreadable returns an error if this node's replica of the stream is damaged. The error does not
// report any message as lost, because the other replicas still have all of them.
func (s *Stream) unreadable() error {
	if s.replica.Damage() != nil {
		return storage.ErrCorrupt
	}
	return nil
}

// expired reports whether a message has expired.
func (s *Stream) expired(m *storage.Message) bool {
	life := stream.TTL(s.replica.Config(), m.Header)
	if life == 0 {
		return false
	}
	now := s.clock().Aged(s.clock().Now())
	if svc := s.service.Load(); svc != nil && svc.Expiry.Fresh(m, life, now) {
		return false
	}
	s.replica.Lock()
	defer s.replica.Unlock()
	return s.replica.Machine.Expired(m, now)
}

// behindExpired returns the sequence at which reading continues after an expired message.
func (s *Stream) behindExpired(seq uint64) uint64 {
	s.replica.Lock()
	defer s.replica.Unlock()
	return s.replica.Machine.SkipExpired(seq, s.clock().Aged(s.clock().Now()))
}
