package service

import (
	"crypto/rand"
	"encoding/binary"
	"slices"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/space"
)

// epoch is this service's run in the stream's history. Only a stream that an edge has read logs it.
type epoch struct {
	command.Epoch      // ID is 0 until the epoch is needed
	due           bool // the record has yet to be proposed
}

// newEpoch starts the epoch at the stream's current state. The caller holds the lock.
func (t *term) newEpoch() {
	var id [8]byte
	_, _ = rand.Read(id[:]) // never fails
	st := t.r.Store.State()
	t.epoch.Epoch = command.Epoch{ID: binary.BigEndian.Uint64(id[:]) | 1, Version: command.Version(&st), Last: st.Last}
}

// beginEpoch logs a new epoch if the stream has any. It runs before the service proposes a change.
// Otherwise a restored stream's new messages would seem to continue its last epoch. A memory stream
// cannot be restored. The caller holds the lock.
func (t *term) beginEpoch() {
	if len(t.r.Machine.Epochs("")) > 0 && !t.r.Memory {
		t.newEpoch()
		t.epoch.due = true
		t.proposeEpoch()
	}
}

// proposeEpoch proposes the epoch if that is due. The caller holds the lock.
func (t *term) proposeEpoch() {
	if !t.epoch.due {
		return
	}
	if t.epoch.due = t.env.Order.ProposeLazy(t.r.Group, nil, t.epoch.AppendTo(nil)) != nil; t.epoch.due {
		t.arm(t.env.Clock.Moment().Add(space.Retry))
	}
}

// Epochs returns the stream's epochs, of which the last is this service's. It waits until that epoch
// is applied.
func (s *Service) Epochs() ([]command.Epoch, error) {
	s.r.Lock()
	if s.epoch.ID == 0 {
		s.newEpoch()
	}
	own, list := s.epoch.Epoch, s.r.Machine.Epochs("")
	s.r.Unlock()
	if !slices.Contains(list, own) {
		if err := proposal.Err(s.propose(own.AppendTo(nil))); err != nil {
			return nil, err
		}
	}
	s.r.Lock()
	defer s.r.Unlock()
	if s.closed {
		return nil, s.refusal
	}
	return s.r.Machine.Epochs(""), nil
}

// MovedLocked tells the clients that wait for a pull consumer to ask again.
func (d *Delivery) MovedLocked() {
	for _, c := range d.consumers {
		c.m.Moved()
	}
	d.pub.Flush()
}
