package jetstream

import (
	"fmt"
	"math"
	"slices"
	"time"

	"petiole/internal/escape"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
)

// A work queue or an interest stream keeps its messages for the durable consumer of each copy. This file
// reports the copies that do not take them.

const (
	// maxUnread is how long such a consumer may be without its copy. Only the copy deletes it, and may be
	// gone without having done so.
	maxUnread = 24 * time.Hour
	// refusalShown is how long the status shows a refused copy. That asks again at least once a minute.
	refusalShown = 5 * time.Minute
)

var errAheadOfRestore = api.ErrConsumerCreate.With("err", "the origin was restored to an older state, and would lose the new messages that this copy skips: delete the copy, and create it again")

// refusedCopy is the last request that [Stream.checkForeignCopy] has refused.
type refusedCopy struct {
	consumer string
	at       time.Time
}

func (c *refusedCopy) recent() bool { return c != nil && time.Since(c.at) < refusalShown }

// checkForeignCopy refuses a mirror of nats-server that has got further than the backup from which s was
// restored. It would acknowledge the messages with reused sequences, and not store them. old is its
// consumer or nil, and through how far it has copied.
func (s *Stream) checkForeignCopy(old *api.ConsumerConfig, through uint64, l *command.Lineage) error {
	if old == nil || !isDetached(old) || len(l.Restores) == 0 || through == math.MaxUint64 || through <= l.Restores[len(l.Restores)-1].Last {
		return nil
	}
	if !s.refusedCopy.Swap(&refusedCopy{old.Name, time.Now()}).recent() {
		s.env.log.Warn("a copy on nats-server is ahead of its restored origin, and gets no messages; delete the copy, and create it again",
			"stream", s.replica.ID.String(), "consumer", old.Name)
	}
	return errAheadOfRestore
}

// ReaderProblems describes the mirrors and sources for which the stream keeps messages in vain.
func (s *Stream) ReaderProblems() (list []string) {
	if c := s.refusedCopy.Load(); c.recent() {
		list = append(list, fmt.Sprintf("was restored, and the copy with the consumer %s is ahead of it: delete that copy, and create it again", escape.Line(c.consumer)))
	}
	if s.replica.Config().Retention == api.LimitsPolicy {
		return list
	}
	s.replica.Lock()
	defer s.replica.Unlock()
	svc := s.activeLocked()
	for name, c := range s.replica.Consumers.All() {
		if svc != nil && isCopysOwn(c.Machine.Config()) && svc.Delivery.MachineLocked(name).Unread(s.clock().Moment()) >= maxUnread {
			list = append(list, fmt.Sprintf("keeps messages for the consumer %s, whose mirror or source has been away for a day: if that is gone, run `nats consumer rm`", escape.Line(name)))
		}
	}
	slices.Sort(list)
	return list
}
