package jetstream

import (
	"sync"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/history"
	"petiole/internal/jetstream/replica"
	"petiole/storage"
)

// This file has the methods through which packages sync/imports and hub/sinks/sink read a stream.

// Epochs returns the stream's epochs, oldest first. An epoch is a period during which one service
// serves the stream (see [command.Epoch]), and the last one is the current period. Epochs logs that
// one, if no change has done so yet.
func (s *Stream) Epochs() (history.List, error) {
	svc := s.serving()
	if svc == nil {
		return nil, api.ErrClusterNotAvail
	}
	return svc.Epochs()
}

// AppliedEpochs returns the epochs that this replica has applied. Unlike Epochs, it works on a follower.
func (s *Stream) AppliedEpochs() history.List {
	s.replica.Lock()
	defer s.replica.Unlock()
	return s.replica.Machine.Copies().Epochs("")
}

// BeginEpoch starts a new epoch for the running one's sequences above after. A reader calls it when it finds
// that the stream has forked without a start, as when a virtual machine is reverted with its memory.
func (s *Stream) BeginEpoch(after uint64) error {
	svc := s.serving()
	if svc == nil {
		return api.ErrClusterNotAvail
	}
	return svc.BeginEpoch(after)
}

// OriginEpochs is [replica.Replica.OriginEpochs].
func (s *Stream) OriginEpochs(src *api.StreamSource) history.List { return s.replica.OriginEpochs(src) }

// View is [replica.Replica.View].
func (s *Stream) View(fn func(store storage.Store, lock sync.Locker) error) error {
	return s.replica.View(fn)
}

// AwaitDurable waits until the changes applied so far are durable. Unlike Sync, it does not wait
// for a replicated stream's proposals.
func (s *Stream) AwaitDurable() error {
	if s.env.o.SyncInterval <= 0 {
		return nil
	}
	return s.replica.Sync()
}

// SharedConfig returns the current configuration, which the caller must not modify. Each change
// yields a new pointer. SharedConfig takes no lock.
func (s *Stream) SharedConfig() *api.StreamConfig { return s.replica.Config() }

// Matches counts the messages that match a filter. Its methods need the lock that View passes on.
type Matches = replica.Matches

// CountMatches is [replica.Replica.CountMatches].
func (s *Stream) CountMatches(filter string, changed func(filter string)) *Matches {
	return s.replica.CountMatches(filter, changed)
}

// Lineage returns what the stream has inherited through restores. The caller must not modify it.
func (s *Stream) Lineage() *command.Lineage { return s.replica.Lineage }
