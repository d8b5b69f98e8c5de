package service

import (
	"time"

	"petiole/internal/jetstream/mqttsession"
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
	screens := q.r.Machine.Rules() >= stream.RulesFourth // earlier rules store no access
	for s := range q.m.All() {
		if !screens {
			break
		}
		q.watchExpiry(s)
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

func (q *Sessions) permitsFor(s *mqttsession.Session, o *mqttsession.Options) mqttsession.Update {
	u := mqttsession.Update{Epoch: s.Epoch}
	if s.Grant != (mqttsession.Grant{}) && q.conns[s.ClientID] != nil { // an auth callout may have renewed the grant
		return u
	}
	accessOf := o.Access(q.acc.Name(), s)
	if accessOf == nil {
		return u
	}
	for sub := range s.EachSubscription() {
		if a := accessOf(sub); !a.Equal(sub.Access) {
			u.Permits = append(u.Permits, mqttsession.Permit{Filter: sub.Filter, Access: a})
		}
	}
	return u
}

// watchExpiry reviews a session when its grant expires. The caller holds the lock.
func (q *Sessions) watchExpiry(s *mqttsession.Session) {
	const longest = 10 * time.Minute // timers do not follow the wall clock when it is set
	if left := time.Until(time.Unix(s.Grant.Expires, 0)); s.Grant.Expires != 0 && left > 0 {
		q.watchGrant(s, min(left, longest))
	}
}

// watchGrant reviews a session after a pause, if it has a grant and no connection. The caller holds the lock.
func (q *Sessions) watchGrant(s *mqttsession.Session, pause time.Duration) {
	if s.Grant == (mqttsession.Grant{}) || q.closed {
		return
	}
	id := s.ClientID
	if t := q.grants[id]; t != nil {
		t.Reset(pause)
		return
	}
	q.grants[id] = time.AfterFunc(pause, func() {
		q.r.Lock()
		defer q.r.Unlock()
		if t := q.grants[id]; t != nil {
			t.Stop()
			delete(q.grants, id)
		}
		s, o := q.m.Get(id), q.options()
		if s == nil || q.closed || o.Access == nil || q.conns[id] != nil {
			return
		}
		q.watchExpiry(s) // first, so that an expiry during the review is not missed
		if u := q.permitsFor(s, &o); len(u.Permits) > 0 {
			q.submit(u.AppendTo(nil))
			q.watchGrant(s, reviewAgain)
		}
	})
}

// Review applies a change of what [mqttsession.Options.Access] returns. It does not wait for its records, which
// precede all later messages.
func (q *Sessions) Review() {
	q.r.Lock()
	defer q.r.Unlock()
	q.reviewAccess()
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
