package jetstream

import (
	"fmt"
	"math"
	"slices"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/requests"
)

// This file shows a restore to the copies that cannot rely on epochs: those of nats-server, and those that read
// through a durable consumer.

// lineageForCopies returns what s shows to mirrors and sources, and its own identity for [requests.Identify].
func (s *Stream) lineageForCopies() (_ *command.Lineage, own string) {
	if s.replica.Config().Import != nil {
		return s.Import().Lineage()
	}
	return s.withStoreRestores()
}

// withStoreRestores returns the lineage of s with the restores of the store and the recoveries that s has
// been through, and its own identity for [requests.Identify], which each of them changes. They do not count
// for a mirror, whose sequences are its origin's.
func (s *Stream) withStoreRestores() (_ *command.Lineage, own string) {
	l, own := *s.replica.LatestLineage(), s.replica.OwnIdentity()
	if s.replica.Config().Mirror != nil {
		return &l, own
	}
	var list []command.Recovery
	for _, r := range s.env.restores {
		if last, ok := r.Last[s.replica.Group]; ok && !s.Replicated() { // a restored replica catches up, or is recovered
			list = append(list, command.Recovery{ID: r.ID, Last: last})
		}
	}
	for _, r := range append(list, l.Recoveries...) {
		if len(l.Restores) < command.MaxRestores {
			l.Restores = append(slices.Clip(l.Restores), command.Restore{Identity: l.ForNATS(own), Time: int64(r.ID), Last: r.Last})
			l.Identity, own = s.Identity(), api.ShortHash(fmt.Sprint(s.replica.OwnIdentity(), r.ID))
		}
	}
	return &l, own
}

// detachCopies makes the mirrors and sources of a restored stream ask for their durable consumers again.
// Only the response tells them of the restore. Until then, nats-server would take new messages for
// repeats, and acknowledge them.
func (s *Stream) detachCopies() {
	svc := s.serving()
	if svc == nil {
		return
	}
	s.replica.Lock()
	list := s.detachedCopiesLocked()
	s.replica.Unlock()
	for _, c := range list {
		if err := svc.Delivery.Put(c.cfg.Durable, c.cfg, c.created); err != nil {
			s.env.log.Warn("a copy may not notice the restore of its origin; restart the copy's server before you publish",
				"stream", s.replica.ID.String(), "consumer", c.cfg.Durable, "err", err)
		}
	}
}

// detachedCopiesLocked returns the configurations that detach the consumers of copies, and when each
// consumer was created.
func (s *Stream) detachedCopiesLocked() (list []detachedCopy) {
	for _, c := range s.replica.Consumers.All() {
		if cfg := c.Machine.Config().Clone(); requests.Detach(cfg) {
			list = append(list, detachedCopy{cfg, c.Machine.Created()})
		}
	}
	return list
}

type detachedCopy struct {
	cfg     *api.ConsumerConfig
	created time.Time
}

var errAheadOfRestore = api.ErrConsumerCreate.With("err", "the origin was restored to an older state, and would lose the new messages that this copy skips: delete the copy, and create it again")

// checkForeignCopy refuses a mirror of nats-server that has got further than the backup from which s was
// restored. It would acknowledge the messages with reused sequences, and not store them. old is its
// consumer or nil, and through how far it has copied.
func (s *Stream) checkForeignCopy(old *api.ConsumerConfig, through uint64, l *command.Lineage) error {
	if old == nil || !requests.IsDetached(old) || len(l.Restores) == 0 || through == math.MaxUint64 || through <= l.Restores[len(l.Restores)-1].Last {
		return nil
	}
	if !s.refusedCopy.Swap(&refusedCopy{old.Name, time.Now()}).recent() {
		s.env.log.Warn("a copy on nats-server is ahead of its restored origin, and gets no messages; delete the copy, and create it again",
			"stream", s.replica.ID.String(), "consumer", old.Name)
	}
	return errAheadOfRestore
}

// lacksCopied reports whether a copy's newest message is from another history, which has left that of s
// after the sequence forked. A durable consumer can outlast an epoch without a request. The message
// itself or its acknowledgement then proves the same history. The caller has pinned the store.
func (s *Stream) lacksCopied(name string, newest command.CopyPoint, forked uint64) bool {
	if store := s.replica.Store; newest.Seq <= forked || requests.HasCopied(store, newest) && store.SeqAtTime(newest.Time) > forked {
		return false
	}
	info := s.consumerInfo(name)
	return info == nil || info.AckFloor.Stream < newest.Seq
}
