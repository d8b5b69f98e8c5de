package service

import (
	"time"

	"petiole/internal/jetstream/session"
	"petiole/internal/jetstream/stream"
)

// reviewAgain is the pause before the next review, and the longest wait for the records of one.
const reviewAgain = time.Second

// reviewAccess gives the stored subscriptions the access that the configuration gives their users now. It returns
// the result of its last record, or nil if it has proposed none. The caller holds the lock.
//
// A record may fail, or meet another one that is under way. So reviews repeat until one finds no difference.
func (q *Sessions) reviewAccess() (last <-chan error) {
	if q.review != nil {
		q.review.Stop()
	}
	o := q.options()
	if q.closed || o.Access == nil {
		return nil
	}
	screens := q.r.Machine.Rules() >= stream.RulesFourth // a cluster with older nodes stores no access
	for s := range q.m.All() {
		if !screens {
			break
		}
		if u := q.permitsFor(s, &o); len(u.Permits) > 0 {
			last = q.submit(u.AppendTo(nil))
		}
	}
	q.screened.Store(screens)
	if last != nil || !screens {
		q.review = time.AfterFunc(reviewAgain, func() {
			q.r.Lock()
			defer q.r.Unlock()
			q.reviewAccess()
		})
	}
	return last
}

func (q *Sessions) permitsFor(s *session.Session, o *session.Options) session.Update {
	u := session.Update{Epoch: s.Epoch}
	accessOf := o.Access(q.acc.Name(), s.Owner, s.ClientID)
	if accessOf == nil {
		return u
	}
	for sub := range s.EachSubscription() {
		if a := accessOf(sub); !a.Equal(sub.Access) {
			u.Permits = append(u.Permits, session.Permit{Filter: sub.Filter, Access: a})
		}
	}
	return u
}

// awaitReview is reviewAccess for a start or a reload, after which publishers expect the new permissions.
func (q *Sessions) awaitReview() {
	q.r.Lock()
	last := q.reviewAccess()
	q.r.Unlock()
	if last == nil {
		return
	}
	select {
	case <-last: //nolint:errcheck // the next review repeats a record that has failed
	case <-time.After(reviewAgain):
	}
}
