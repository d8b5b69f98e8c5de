package msgstore

import (
	"errors"
	"sync/atomic"

	"petiole/storage"
)

// strictness remembers that a strict store has met damage; see [Options.Strict]. It is nil for other stores.
type strictness struct {
	tell  func(error) // may be nil
	first atomic.Pointer[error]
}

// note reports err if it is damage, and returns it.
func (s *strictness) note(err error) error {
	if s == nil || !errors.Is(err, storage.ErrCorrupt) {
		return err
	}
	s.first.CompareAndSwap(nil, new(err))
	if s.tell != nil {
		s.tell(err)
	}
	return err
}

// damage returns the first damage met, or nil.
func (s *strictness) damage() error {
	if s == nil || s.first.Load() == nil {
		return nil
	}
	return *s.first.Load()
}
