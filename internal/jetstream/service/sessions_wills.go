package service

import (
	"sync"

	"petiole/internal/jetstream/session"
)

// The will of a connection that ended before the service began is published late. Its device may be back
// under another client ID by then, and must keep the state that it has retained.

// sessionsStart is what a service found when it began.
type sessionsStart struct {
	epoch uint64 // the highest epoch; 0 if no session had a will to retain

	once     sync.Once
	retained uint64 // the place of the newest retained message
	known    bool   // the field retained is set
}

// noteStart records the stored wills as late ones. The caller holds the lock.
func (q *Sessions) noteStart() {
	for s := range q.m.All() {
		if s.Will != nil && s.Will.Retain {
			q.start.epoch = q.m.Epoch()
			q.env.Life.Go(q.findRetainedStart)
			return
		}
	}
}

// findRetainedStart notes where the retained messages end, the first time that MQTT is served. The caller
// holds no lock.
func (q *Sessions) findRetainedStart() {
	read := q.options().Retained
	if read == nil || q.start.epoch == 0 {
		return
	}
	q.start.once.Do(func() {
		page, err := read(q.acc.Name(), session.RetainedQuery{Fence: true})
		if page.Next != nil {
			q.start.retained = page.Next.Through
		}
		q.start.known = err == nil
	})
}

// superseded reports whether a message was retained on the subject since the start. In doubt it reports
// false, because a missing will leaves a device online for ever.
func (q *Sessions) superseded(subject string) bool {
	read := q.options().Retained
	if read == nil {
		return false
	}
	q.findRetainedStart()
	if !q.start.known {
		return false
	}
	page, _ := read(q.acc.Name(), session.RetainedQuery{Subjects: []string{subject}, After: q.start.retained, Max: 1})
	return len(page.Messages) > 0
}

// publishWill makes one attempt to publish w, which may be nil. epoch is that of its stored session, or 0
// for a connection of this service. The caller holds no lock.
func (q *Sessions) publishWill(w *session.Will, epoch uint64) {
	publish := q.options().PublishWill
	if w == nil || publish == nil || w.Retain && epoch != 0 && epoch <= q.start.epoch && q.superseded(w.Subject) {
		return
	}
	publish(q.env.Life.Context(), q.acc.Name(), w)
}
