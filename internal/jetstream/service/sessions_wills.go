package service

import (
	"sync"
	"sync/atomic"

	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
)

// The will of a connection that ended before the service began is published late. Its device may be back
// under another client ID by then, and must keep the state that it has retained.
//
// A watch cancels the will when its topic is retained or cleared, and a record makes that last. The watch
// hears of a message only after it is stored. So the retained messages also refuse a will that would
// replace one from after the start.

// sessionsStart is what a service found when it began.
type sessionsStart struct {
	epoch uint64   // the highest epoch; 0 if no session had a will to retain
	wills sync.Map // the *lateWill of each epoch

	finding  lifecycle.Lock // guards the fields below until tried is set
	tried    bool
	retained uint64 // the place of the newest retained message
	known    bool   // the field retained is set
}

// lateWill watches the topic of a stored will that is to be retained.
type lateWill struct {
	watch      *broker.Subscription
	superseded atomic.Bool
}

// noteStart records the stored wills as late ones. The caller holds the lock.
func (q *Sessions) noteStart() {
	for s := range q.m.All() {
		if s.Will != nil && s.Will.Retain {
			q.start.epoch = q.m.Epoch()
			q.watchWill(s.ClientID, s.Epoch, s.Will.Subject)
		}
	}
	if q.start.epoch != 0 {
		q.env.Life.Go(q.findRetainedStart)
	}
}

func (q *Sessions) watchWill(id string, epoch uint64, subject string) {
	late := new(lateWill)
	watch, err := q.acc.WatchRetained(subject, func(*broker.Msg) {
		if late.superseded.CompareAndSwap(false, true) {
			q.env.Life.Go(func() {
				q.r.Lock()
				defer q.r.Unlock()
				q.schedule(id, 0)
			})
		}
	})
	if err == nil { // otherwise nothing can be retained on the subject
		late.watch = watch
		q.start.wills.Store(epoch, late)
	}
}

// superseded reports whether the watch has cancelled the will of an epoch.
func (s *sessionsStart) superseded(epoch uint64) bool {
	late, ok := s.wills.Load(epoch)
	return ok && late.(*lateWill).superseded.Load()
}

// willSuperseded is [sessionsStart.superseded] for a client ID. The caller holds no lock.
func (q *Sessions) willSuperseded(id string) bool {
	q.r.Lock()
	defer q.r.Unlock()
	s := q.m.Get(id)
	return s != nil && q.start.superseded(s.Epoch)
}

func (s *sessionsStart) unwatch(epoch uint64) {
	if late, ok := s.wills.LoadAndDelete(epoch); ok {
		late.(*lateWill).watch.Close()
	}
}

func (s *sessionsStart) close() {
	for _, late := range s.wills.Range {
		late.(*lateWill).watch.Close()
	}
}

// findRetainedStart notes where the retained messages end, the first time that MQTT is served. The caller
// holds no lock.
func (q *Sessions) findRetainedStart() {
	if q.options().Retained == nil || q.start.epoch == 0 {
		return
	}
	q.start.finding.Lock()
	defer q.start.finding.Unlock()
	if !q.start.tried {
		q.start.retained, q.start.known = q.retainedEnd()
		q.start.tried = true
	}
}

// retainedEnd returns the place of the newest retained message. Each later message gets a higher one.
func (q *Sessions) retainedEnd() (place uint64, ok bool) {
	page, err := q.options().Retained(q.acc.Name(), mqttsession.RetainedQuery{Fence: true})
	if page.Next != nil {
		place = page.Next.Through
	}
	return place, err == nil
}

// publishWill makes one attempt to publish w, which may be nil. epoch is that of its stored session, or 0
// for a connection of this service. The caller holds no lock.
func (q *Sessions) publishWill(w *mqttsession.Will, epoch uint64) {
	defer q.start.unwatch(epoch)
	o, superseded := q.options(), func() bool { return q.start.superseded(epoch) }
	if w == nil || o.PublishWill == nil || superseded() {
		return
	}
	w = mqttsession.WithHome(w, q.r.UID)
	var through uint64
	var guarded bool
	if w.Retain && epoch != 0 && epoch <= q.start.epoch && o.Retained != nil && o.PublishLateWill != nil {
		q.findRetainedStart()
		through, guarded = q.start.retained, q.start.known
		if !guarded {
			through, guarded = q.retainedEnd()
		}
	}
	switch ctx := q.env.Life.Context(); {
	case superseded():
	case guarded:
		o.PublishLateWill(ctx, q.acc.Name(), w, through, superseded)
	default: // also in doubt, because a missing will leaves a device online for ever
		o.PublishWill(ctx, q.acc.Name(), w)
	}
}
