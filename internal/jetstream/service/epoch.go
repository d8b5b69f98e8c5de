package service

import (
	"crypto/rand"
	"encoding/binary"
	"slices"
	"sync/atomic"

	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/history"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/space"
	"petiole/storage"
)

// epochLog proposes a term's epoch ahead of its first change. After a restore, new messages would otherwise
// seem to continue the backup's last epoch. A term without changes logs none, so idle streams stay closed.
type epochLog struct {
	ordering.Proposer
	due atomic.Pointer[command.Epoch] // nil once it is proposed
}

func (l *epochLog) Propose(g storage.GroupID, tag any, parts ...[]byte) error {
	return l.afterEpoch(l.Proposer.Propose, g, tag, parts)
}

func (l *epochLog) ProposeUrgent(g storage.GroupID, tag any, parts ...[]byte) error {
	return l.afterEpoch(l.Proposer.ProposeUrgent, g, tag, parts)
}

func (l *epochLog) ProposeLazy(g storage.GroupID, tag any, parts ...[]byte) error {
	return l.afterEpoch(l.Proposer.ProposeLazy, g, tag, parts)
}

// afterEpoch proposes a record, after the epoch if that is due. Concurrent callers may each propose the
// epoch, and Apply takes it once. Removals go ahead without it on a full disk.
func (l *epochLog) afterEpoch(propose func(storage.GroupID, any, ...[]byte) error, g storage.GroupID, tag any, parts [][]byte) error {
	if e := l.due.Load(); e != nil && needsEpoch(command.KindOf(parts[0])) {
		switch err := propose(g, nil, e.AppendTo(nil)); {
		case err == nil:
			l.due.CompareAndSwap(e, nil)
		case space.IsFull(err) && command.Messages(parts[0]) > 0:
			return err
		}
	}
	return propose(g, tag, parts...)
}

// needsEpoch reports whether a kind of record may change what a reader has to compare. Consumers remove
// messages too, but only imports compare removals, and they read no such stream.
func needsEpoch(k command.Kind) bool {
	return k != command.KindEpoch && k != command.KindRules && !command.IsConsumer(k)
}

func newEpoch(version, last uint64) *command.Epoch {
	var id [8]byte
	_, _ = rand.Read(id[:]) // never fails
	return &command.Epoch{ID: binary.BigEndian.Uint64(id[:]) | 1, Version: version, Last: last}
}

// drawEpoch gives a new term its epoch. The caller holds the lock.
func (t *term) drawEpoch() {
	st := t.r.Store.State()
	t.epoch = newEpoch(command.Version(&st), st.Last)
	if !t.r.Hidden() { // a stream that is being restored gets the epochs of its backup
		t.order.due.Store(t.epoch)
	}
}

// Epochs returns the stream's epochs, ending with this term's. It waits until that one is applied.
func (s *Service) Epochs() (history.List, error) {
	s.r.Lock()
	own, list := s.epoch, s.r.Machine.Copies().Epochs("")
	s.r.Unlock()
	if !slices.Contains(list, *own) {
		if err := proposal.Err(s.propose(own.AppendTo(nil))); err != nil {
			return nil, err
		}
		s.order.due.CompareAndSwap(own, nil)
	}
	s.r.Lock()
	defer s.r.Unlock()
	if s.closed {
		return nil, s.refusal
	}
	return s.r.Machine.Copies().Epochs(""), nil
}

// BeginEpoch moves the running epoch's sequences above after into a new epoch, and waits until that is applied.
func (s *Service) BeginEpoch(after uint64) error {
	s.r.Lock()
	s.epoch = newEpoch(s.epoch.Version, max(s.epoch.Last, min(after, s.r.Store.State().Last)))
	s.order.due.Store(s.epoch)
	s.r.Unlock()
	_, err := s.Epochs()
	return err
}
