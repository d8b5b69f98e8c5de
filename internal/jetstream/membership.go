package jetstream

import (
	"bytes"
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
	"petiole/storage/replication"
)

// membership connects a replicated stream to its Raft group. It stays the same when a snapshot
// replaces the Stream.
type membership struct {
	key     storage.GroupID // identifies the stream to watchers; unlike the local group ID, it survives snapshots
	log     atomic.Pointer[replication.Log]
	term    atomic.Pointer[ordering.Term] // the latest term in which this node led; nil if it never did
	clock   atomic.Pointer[clock.Clock]   // the stream's clock during that leadership term, or the node's own clock if it has never led
	removed atomic.Bool
}

// attached returns the stream's Raft log, or nil if none has been attached yet.
func (m *membership) attached() replication.Log {
	if l := m.log.Load(); l != nil {
		return *l
	}
	return nil
}

// endTerm makes all further proposals of the current leadership term fail. It takes no lock.
func (m *membership) endTerm() {
	if t := m.term.Load(); t != nil {
		t.End()
	}
}

// Spec describes a stream that the cluster has checked and created.
type Spec struct {
	Account string
	Config  api.StreamConfig
	UID     [16]byte
	Created time.Time
}

// record returns the stream's catalog record, without a group ID.
func (s *Spec) record() *catalog.Record {
	rec := &catalog.Record{Name: s.Config.Name, UID: bytes.Clone(s.UID[:]), Created: s.Created.UnixNano(), Config: s.Config}
	if s.Account != accounts.Global {
		rec.Account = s.Account
	}
	return rec
}

// Spec describes the stream with its current configuration. Unlike [Stream.UID], Spec.UID stays the
// same when a memory stream restarts.
func (s *Stream) Spec() Spec {
	return Spec{Account: s.Account(), Config: s.Config(), UID: s.replica.FirstUID(), Created: s.Created()}
}

// Replicated reports whether the stream's records come from a Raft log, and not from the node's
// local log.
func (s *Stream) Replicated() bool { return s.member != nil }

// Read is a read barrier. It calls done when the stream has applied every change that was
// acknowledged before the call. If this node does not lead, done gets [api.ErrClusterNotAvail]. A
// local stream calls done at once. done must not block.
func (s *Stream) Read(done func(error)) {
	finish := func(err error) {
		if err != nil || !s.Leading() {
			err = api.ErrClusterNotAvail
		}
		done(err)
	}
	if s.member == nil || s.member.attached() == nil {
		finish(nil)
		return
	}
	s.member.attached().Read(finish)
}

// clock returns the clock by which the stream's messages age and its consumers' timers run.
func (s *Stream) clock() *clock.Clock {
	if s.member != nil {
		return s.member.clock.Load()
	}
	return s.env.clock
}
