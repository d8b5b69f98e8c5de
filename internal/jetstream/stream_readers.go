package jetstream

import (
	"fmt"
	"slices"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/jetstream/api"
)

// This file describes a stream's readers. A work queue or an interest stream keeps its messages for the durable
// consumer of each copy, so it reports the copies that do not take them.

const (
	// maxUnread is how long such a consumer may be without its copy. Only the copy deletes it, and may be
	// gone without having done so.
	maxUnread = 24 * time.Hour
	// refusalShown is how long the status shows a refused copy. That asks again at least once a minute.
	refusalShown = 5 * time.Minute
)

// refusedCopy is the last request that [Stream.checkForeignCopy] has refused.
type refusedCopy struct {
	consumer string
	at       time.Time
}

func (c *refusedCopy) recent() bool { return c != nil && time.Since(c.at) < refusalShown }

// Readers returns the sorted names of the consumers through which programs read a stream of exports, and that
// were created before the given time. Only the stream's leader has any.
func (s *Stream) Readers(before time.Time) (names []string) {
	s.replica.Lock()
	defer s.replica.Unlock()
	if s.activeLocked() == nil || !s.replica.Machine.LogsExports() {
		return nil
	}
	for name, c := range s.replica.Consumers.All() {
		if c.Machine.IsReader() && c.Machine.Created().Before(before) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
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
		if svc != nil && c.Machine.Config().OwnedByCopy() && svc.Delivery.MachineLocked(name).Unread(s.clock().Moment()) >= maxUnread {
			list = append(list, fmt.Sprintf("keeps messages for the consumer %s, whose mirror or source has been away for a day: if that is gone, run `nats consumer rm`", escape.Line(name)))
		}
	}
	slices.Sort(list)
	return list
}
