package msgstore

import (
	"errors"
	"sync/atomic"

	"petiole/storage"
)

// strictness records the first damage that a strict store has found; see [Options.Strict]. It is
// nil for other stores.
type strictness struct {
	report func(error) // Options.Damaged; may be nil
	first  atomic.Pointer[error]
}

// note reports err if it is damage, and returns it.
func (s *strictness) note(err error) error {
	if s == nil || !errors.Is(err, storage.ErrCorrupt) {
		return err
	}
	s.first.CompareAndSwap(nil, new(err))
	if s.report != nil {
		s.report(err)
	}
	return err
}

// damage returns the first damage found, or nil.
func (s *strictness) damage() error {
	if s == nil || s.first.Load() == nil {
		return nil
	}
	return *s.first.Load()
}
