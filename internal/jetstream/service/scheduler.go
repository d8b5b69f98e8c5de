package service

import (
	"errors"
	"math"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/broker"
)

// wallCheck is the longest time for which a schedule's timer runs. Timers follow the monotonic clock,
// so this is how late a schedule can fire after the wall clock has been set forward.
const wallCheck = time.Minute

// Scheduler proposes the firings of message schedules. It works in rounds of a few records, like a
// publisher that waits for its acknowledgements, and is subject to the same limits.
type Scheduler struct {
	*term
	intake *Intake

	// Guarded by the lock.
	running bool
	retryAt time.Time // after a refusal, no round starts before this moment
}

// wait returns the time until the next schedule is due, or false if there is none. The caller holds
// the lock.
func (s *Scheduler) wait() (time.Duration, bool) {
	wall, aged := s.r.Machine.Schedules().NextFiring()
	if wall == math.MaxInt64 && aged == math.MaxInt64 || s.closed || s.r.Hidden() {
		return 0, false
	}
	now := s.env.Clock.Now()
	in := time.Unix(0, aged).Sub(time.Unix(0, s.env.Clock.Aged(now)))
	if wall != math.MaxInt64 {
		in = min(in, time.Unix(0, wall).Sub(now), wallCheck)
	}
	return max(in, s.retryAt.Sub(s.env.Clock.Moment())), true
}

// start begins to fire the schedules that are due, or arms the timer for the next one. The caller
// holds the lock.
func (s *Scheduler) start() {
	switch in, ok := s.wait(); {
	case !ok, s.running:
	case in > 0:
		s.arm(s.env.Clock.Moment().Add(in))
	default:
		s.running = s.env.Life.Go(s.run)
	}
}

// run carries out one round, and then starts the next.
func (s *Scheduler) run() {
	ok := s.round()
	s.r.Lock()
	defer s.r.Unlock()
	s.running = false
	if !ok {
		s.retryAt = s.env.Clock.Moment().Add(space.Retry)
	}
	if !s.env.Life.Stopping() {
		s.start()
	}
}

// round fires some of the schedules that are due. It returns false if the stream, the account or the
// log has no room. The schedules then stay due.
func (s *Scheduler) round() bool {
	s.intake.awaitRepublished()
	if s.intake.admit() != nil {
		return false
	}
	list, size := s.due(), 0
	for _, f := range list {
		if f.Due.Source != "" && s.env.BeforeCopy != nil {
			s.env.BeforeCopy(s.r.ID.Account, s.r.ID.Name, f.Due.Source, f.Due.Stored)
		}
	}
	for i := range list {
		size += list[i].Size
		if s.intake.checkSpace(size) != nil {
			list = list[:i]
			if i == 0 {
				return false
			}
			break
		}
	}
	for i := range list {
		var err error
		if rec := list[i].AppendTo(nil); s.r.Memory || i == len(list)-1 {
			if err = proposal.Err(s.propose(rec)); tooLarge(err) {
				err = nil
			}
		} else {
			err = s.order.Propose(s.r.Group, nil, rec)
		}
		if err != nil {
			s.env.Order.Kick()
			return false
		}
	}
	return true
}

// tooLarge reports whether a firing was left out because of its size. Its schedule has moved on.
func tooLarge(err error) bool {
	return errors.Is(err, api.ErrStreamMessageExceedsMaximum) || errors.Is(err, api.ErrStreamHeaderExceedsMaximum)
}

func (s *Scheduler) due() []stream.Firing {
	s.r.Lock()
	defer s.r.Unlock()
	if s.closed {
		return nil
	}
	now := s.env.Clock.Now()
	return s.r.Machine.Schedules().Firings(now.UnixNano(), s.env.Clock.Aged(now), s.withholds)
}

// withholds reports whether a schedule must wait: the edge that has set it has lost its right, or
// [Env.Withholds] forbids the copy.
func (s *Scheduler) withholds(d stream.Due) bool {
	source, target := d.Source, d.Stored
	if s.acc.StopsSchedule(broker.Schedule{Stream: s.r.ID.Name, Subject: d.Subject, Source: source, Target: d.Target, Creator: d.Creator}) {
		return true
	}
	if source == "" || s.env.Withholds == nil || !s.env.Withholds(s.r.ID.Account, []byte(target), []byte(source)) {
		return false
	}
	s.env.Log.Warn("a schedule waits, because it would export a subject that `link { deny }` forbids; purge the schedule", "stream", s.r.ID.String(), "source", source, "target", target)
	return true
}
