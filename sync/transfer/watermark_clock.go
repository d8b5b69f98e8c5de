package transfer

import (
	"cmp"
	"sync"
	"time"
)

// maxSkew is how far a message's time may be off the hub's clock.
const maxSkew = time.Minute

// timeAudit finds out whether the messages for one stream of the hub have wrong times. It relates them to the
// monotonic clock, so the hub's time can judge them after an outage, even if the clock was set meanwhile.
type timeAudit struct {
	mu    sync.Mutex
	began time.Time
	// Each of these is the time that some clock implies for began, or zero.
	hub, earliest, latest time.Time
	mistimed              time.Time // as in fleet.Watermark
}

func (a *timeAudit) origin(clock time.Time) time.Time {
	a.began = cmp.Or(a.began, time.Now())
	return clock.Round(0).Add(-time.Since(a.began))
}

// setHub takes the hub's clock.
func (a *timeAudit) setHub(clock time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.hub = a.origin(clock)
}

// observe takes the time of a message. Unless that is fresh, only a time in the future is wrong. A time that agrees
// with the hub's last word is right for good, because the monotonic clock stops while a computer sleeps.
func (a *timeAudit) observe(stamp time.Time, fresh bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	t := a.origin(stamp)
	if t.Sub(a.hub) > maxSkew && t.After(a.latest) {
		a.latest = t
	}
	if fresh && (a.hub.IsZero() || a.hub.Sub(t) > maxSkew) && (a.earliest.IsZero() || t.Before(a.earliest)) {
		a.earliest = t
	}
}

// judge returns Mistimed for the answer to a question.
func (a *timeAudit) judge(asked time.Time) time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case asked.Equal(a.mistimed): // only the next question can tell the hub of more
		return asked
	case a.latest.Sub(a.hub) > maxSkew, !a.earliest.IsZero() && a.hub.Sub(a.earliest) > maxSkew:
		a.mistimed = asked
	case a.mistimed.After(asked): // the hub's clock has gone back
		a.mistimed = time.Time{}
	}
	a.earliest, a.latest = time.Time{}, time.Time{}
	return a.mistimed
}

// auditClock notes the clock for the exports that have just stored messages.
func (s *Sender) auditClock() {
	clock := s.ledgers.Clock()
	for _, x := range s.exports {
		if x.ledger.TakeStored(clock.Add(-maxSkew)) {
			x.dest.times.observe(clock, true)
		}
	}
}
