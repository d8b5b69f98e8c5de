package service

import (
	"time"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/space"
	"petiole/storage"
)

// expiryGap is the minimum pause between Expire records when more messages have expired than one
// record removes. Without the pause, the timer and the log monopolize the processor, and clients'
// read loops stall for several records.
const expiryGap = time.Millisecond

// Expiry proposes the removal of expired messages. Its commands also record the current time in the
// log; see readings.go.
type Expiry struct {
	*term
	ages *ages

	// Guarded by the lock.
	proposed bool // an Expire command, or the checkpoint after it, is in flight
	pace     pacer
	acks     ackReading
}

// applied is called when an Expire command has been applied, and allows the next one to be
// proposed. If expiry has created many delete markers, it runs a checkpoint first. The caller holds
// the lock.
func (e *Expiry) applied(removed uint64) {
	e.proposed = false
	if e.r.Machine.Config().SubjectDeleteMarkerTTL <= 0 || !e.checkpointDue(&e.pace, int(removed)) {
		return
	}
	e.proposed = e.env.Life.Go(func() {
		e.checkpoint()
		e.r.Lock()
		defer e.r.Unlock()
		e.proposed = false
		e.schedule()
	})
}

// next returns when the next Expire command is due.
func (e *Expiry) next() (int64, bool) {
	if catalog.Restoring(e.r.ID) { // a delete marker needs a sequence after all messages of the backup
		return 0, false
	}
	at, ok := e.r.Machine.NextExpiry()
	if !e.r.Replicated {
		return at, ok
	}
	return e.nextWithReadings(at, ok)
}

// schedule arms the timer for the next expiry. The caller holds the lock.
func (e *Expiry) schedule() {
	if e.proposed || e.closed {
		return
	}
	if at, ok := e.next(); ok {
		// Wait a little longer, so that one record removes many messages.
		slack := 100 * time.Millisecond
		if age := e.r.Machine.Config().MaxAge; age > 0 {
			slack = min(max(age/20, 5*time.Millisecond), slack)
		}
		in := time.Duration(at-e.env.Clock.Aged(e.env.Clock.Now())) + slack
		e.arm(e.env.Clock.Moment().Add(max(in, expiryGap)))
	}
}

// tick expires the messages that are due. The caller holds the lock.
func (e *Expiry) tick() {
	at, ok := e.next()
	if !ok || e.proposed {
		return
	}
	if now := e.env.Clock.Now(); at <= e.env.Clock.Aged(now) {
		e.expire(now)
	} else {
		e.schedule()
	}
}

func (e *Expiry) expire(now time.Time) {
	rec := e.r.Machine.Due(now.UnixNano(), e.env.Clock.Aged(now)).AppendTo(nil)
	e.proposed = true
	if e.r.Memory {
		if _, err := e.applyNow(rec); err != nil {
			e.env.Life.Fail(err)
		}
		return
	}
	deferred := e.UpkeepTag()
	if err := e.order.ProposeLazy(e.r.Group, deferred, rec); err != nil {
		// The log is full. Arm the timer for a retry now, because otherwise only a later publish
		// would arm it, and there may be none.
		e.proposed = false
		e.arm(e.env.Clock.Moment().Add(space.Retry))
		return
	}
	e.acks = ackReading{}
	if deferred == nil {
		e.env.Order.Kick()
	}
}

// Fresh reports whether m is certainly younger than the duration in life. now is a time on the
// clock by which messages age. Fresh takes no lock.
func (e *Expiry) Fresh(m *storage.Message, life time.Duration, now int64) bool {
	return m.Time+e.ages.ahead.Load() > now-int64(life)
}

// overdue returns a function that reports whether a given message has expired, or nil if no message
// has. When that function finds an expired message, it also arms the timer for the message's
// removal. The caller holds the lock.
func (e *Expiry) overdue() func(*storage.Message) bool {
	at, ok := e.r.Machine.NextExpiry()
	if !ok {
		return nil
	}
	now := e.env.Clock.Aged(e.env.Clock.Now())
	if at > now {
		return nil
	}
	return func(m *storage.Message) bool {
		if !e.r.Machine.Expired(m, now) {
			return false
		}
		e.arm(e.env.Clock.Moment())
		return true
	}
}
