package service

import (
	"sync/atomic"
	"time"

	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/replica"
)

// ages writes readings of the node's clocks into the stream's records, so that Apply never has to
// read a clock.
type ages struct {
	*term
	steadyBase int64 // value of the duplicate window's clock when the engine started
	// ahead and loggedAt describe the time that was last written to the log. loggedAt is the time
	// on the age clock, by which messages age. ahead is how far that clock was ahead of the wall
	// clock.
	ahead, loggedAt atomic.Int64
}

// startAges returns the stream's clocks, which continue from the times saved in the replica's
// state. The caller holds the lock.
func startAges(t *term) (*ages, error) {
	c, m := t.env.Clock, t.r.Machine
	now := c.Now()
	if t.r.Replicated { // a replicated stream uses one clock for both message ages and the duplicate window, and records its time in the stream's first record
		s := &ages{term: t, steadyBase: c.Aged(now) + int64(t.r.Steady-c.Running(now))}
		s.ahead.Store(m.Ahead())
		return s, nil
	}
	at, then := m.Window()
	if at == 0 {
		at = now.UnixNano()
	} else {
		at += int64(c.Since(then, c.Aged(now)))
	}
	s := &ages{term: t, steadyBase: at - int64(c.Running(now))}
	aged := c.Aged(c.Now())
	last, _ := m.LastClock()
	s.ahead.Store(m.Ahead())
	if now.UnixNano() >= t.r.Store.State().LastTime { // otherwise timestamps need a reading of this run
		s.loggedAt.Store(last)
	}
	if t.r.Memory {
		return s, nil
	}
	leaps, err := clock.ReadJumps(t.env.Meta)
	if err != nil {
		t.env.Log.Error("the history of clock jumps cannot be read; messages stored before a jump may expire early", "stream", t.r.ID.String(), "err", err)
	}
	replica.EstimateAges(m, t.r.Store, c.Since, aged, leaps)
	return s, nil
}

// steady returns the time on the steady clock, which never jumps and which the duplicate window
// uses.
func (a *ages) steady(now time.Time) int64 { return a.steadyBase + int64(a.env.Clock.Running(now)) }

// logClocks proposes a record with the current times of the wall clock and the age clock, so that
// the following records can use them. Unless always is set, it does so only if the offset between
// the clocks has changed, or the last such record is older than [clock.LogEvery].
func (a *ages) logClocks(now time.Time, always bool) {
	wall, aged := now.UnixNano(), a.env.Clock.Aged(now)
	if !always && a.ahead.Load() == aged-wall && aged-a.loggedAt.Load() < int64(clock.LogEvery) {
		return
	}
	rec := (&command.Expire{Time: wall, Aged: aged}).AppendTo(nil)
	if a.r.Memory {
		a.r.Lock()
		defer a.r.Unlock()
		if a.closed {
			return
		}
		if _, err := a.applyNow(rec); err != nil {
			a.env.Life.Fail(err)
		}
	} else if a.order.ProposeLazy(a.r.Group, a.UpkeepTag(), rec) != nil {
		return // the error can be ignored: the caller's next record fails the same way
	}
	a.ahead.Store(aged - wall)
	a.loggedAt.Store(aged)
}
