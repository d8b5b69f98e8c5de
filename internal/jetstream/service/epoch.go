package service

import (
	"crypto/rand"
	"encoding/binary"
	"slices"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/space"
)

// epoch is the period in which this service serves the stream; see [command.Epoch]. It is written
// to the log only if an edge, a copy, an export or a sink has read the stream.
type epoch struct {
	command.Epoch      // ID is 0 until the epoch is needed
	due           bool // the epoch's log record still has to be proposed
}

// newEpoch starts the epoch at the stream's current state. The caller holds the lock.
func (t *term) newEpoch() {
	var id [8]byte
	_, _ = rand.Read(id[:]) // never fails
	st := t.r.Store.State()
	t.epoch.Epoch = command.Epoch{ID: binary.BigEndian.Uint64(id[:]) | 1, Version: command.Version(&st), Last: st.Last}
}

// beginEpoch writes a new epoch to the log if the stream has recorded any before. It runs before
// the service proposes a change. Otherwise, after a restore from a backup, the stream's new
// messages would seem to continue its last epoch. Memory streams are skipped, because they cannot
// be restored. The caller holds the lock.
func (t *term) beginEpoch() {
	if len(t.r.Machine.Copies().Epochs("")) > 0 && !t.r.Memory {
		t.newEpoch()
		t.epoch.due = true
		t.proposeEpoch()
	}
}

// proposeEpoch proposes the record of this service's epoch, if that is still outstanding. The
// caller holds the lock.
func (t *term) proposeEpoch() {
	if !t.epoch.due {
		return
	}
	if t.epoch.due = t.env.Order.ProposeLazy(t.r.Group, nil, t.epoch.AppendTo(nil)) != nil; t.epoch.due {
		t.arm(t.env.Clock.Moment().Add(space.Retry))
	}
}

// Epochs returns the periods in which the stream has been served (see [command.Epoch]), ending with
// this service's own. It waits until the record of that last epoch is applied.
func (s *Service) Epochs() ([]command.Epoch, error) {
	s.r.Lock()
	if s.epoch.ID == 0 {
		s.newEpoch()
	}
	own, list := s.epoch.Epoch, s.r.Machine.Copies().Epochs("")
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
	return s.r.Machine.Copies().Epochs(""), nil
}

// MovedLocked tells the clients with waiting pull requests to repeat them, because a rebuilt stream
// replaces this one.
func (d *Delivery) MovedLocked() {
	for _, c := range d.consumers {
		c.m.Moved()
	}
	d.pub.Flush()
}
