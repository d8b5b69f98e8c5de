package service

import (
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/stream"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/broker"
)

// term holds what the components of a service share during one term of leadership: the replica, one
// publisher, one timer and access to the log.
type term struct {
	env   *Env
	r     *replica.Replica
	acc   *tenant.Account
	order epochLog // takes all proposals for Env.Order
	// applyNow applies a command that bypasses the log. The caller holds the lock.
	applyNow func(cmd []byte) (stream.Result, error)
	onTimer  func()

	hasConsumers atomic.Bool

	// Guarded by the replica's lock.
	closed      bool
	refusal     *api.Error        // the error that requests get after the service has closed
	pub         *broker.Publisher // its buffered messages are flushed before the lock is released
	republisher republisher
	removals    removalWaiters
	timer       *time.Timer
	timerAt     time.Time // zero: not armed

	rulesProposed stream.Rules   // see raiseRules
	epoch         *command.Epoch // immutable
}

// resigned reports whether the service was closed because another node took over. The caller holds
// the lock.
func (t *term) resigned() bool { return t.refusal == api.ErrClusterNotAvail }

// arm makes the timer fire no later than the given time, which is a [clock.Clock.Moment]. The
// caller holds the lock.
func (t *term) arm(at time.Time) {
	if at.IsZero() || t.closed || !t.timerAt.IsZero() && !at.Before(t.timerAt) {
		return
	}
	t.timerAt = at
	in := at.Sub(t.env.Clock.Moment())
	if t.timer == nil {
		t.timer = time.AfterFunc(in, t.onTimer)
		return
	}
	t.timer.Reset(in)
}

// propose proposes a command and waits until it is applied.
func (t *term) propose(cmd []byte) (proposal.Result, error) {
	if !t.r.Memory {
		if !t.r.Replicated { // open the file before proposing; a replicated stream need not, because its Apply can wait for the file
			release, err := t.r.Pin()
			if err != nil {
				return proposal.Result{}, api.ErrInsufficientResources
			}
			defer release()
		}
		return proposal.Wait(&t.order, t.env.Life, t.r.Group, cmd)
	}
	t.r.Lock()
	defer t.r.Unlock()
	if t.closed {
		return proposal.Result{Rejected: t.refusal}, nil
	}
	res, err := t.applyNow(cmd)
	if err == nil && t.republisher.enabled() {
		t.republisher.send(t.pub, &res)
		t.pub.Flush()
	}
	return proposal.Result{Result: res, Replica: t.r, Removals: t.removals.add(res.Begun)}, err
}

// removalWaiters maps the ID of a long removal of messages, such as a purge, to the channel on
// which the request waits for its end.
type removalWaiters map[uint64]chan uint64

// add creates a channel for each long removal that a record began. It returns them as the value for
// [proposal.Result.Removals].
func (w removalWaiters) add(begun []uint64) (list []<-chan uint64) {
	for _, id := range begun {
		w[id] = make(chan uint64, 1)
		list = append(list, w[id])
	}
	return list
}

// finish tells the waiting request that a long removal has ended, and how many messages it removed.
func (w removalWaiters) finish(id, removed uint64) {
	if ch := w[id]; ch != nil {
		ch <- removed
		delete(w, id)
	}
}

// abandon tells all waiters that this service will not finish their removals.
func (w removalWaiters) abandon() {
	for _, ch := range w {
		close(ch)
	}
	clear(w)
}
