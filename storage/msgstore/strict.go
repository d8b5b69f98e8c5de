package msgstore

import (
	"errors"
	"sync/atomic"

	"petiole/storage"
)

// strictness records the first damage that a store with [Options.Strict] has found. Other stores
// have a nil *strictness.
type strictness struct {
	report func(error) // Options.Damaged; may be nil
	first  atomic.Pointer[error]
}

// note records and reports err if it means damage. It returns err in any case.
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
