package transfer

import (
	"context"
	"errors"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/sources"
	"petiole/sync/frame"
	"petiole/sync/reduce"
	"petiole/sync/session"
)

// A rule cannot see in its readings that a machine has moved to another edge. The hub or the operator must say so.

// endingPatience is how long a command waits for a reducer to end held values.
const endingPatience = 3 * time.Second

// learnOfSwap lets the reducers know the edge's part in the replacement of a computer.
func (s *Sender) learnOfSwap(to *session.Session) {
	to.Register(session.Service{Options: frame.FeatureReplaced | frame.FeatureSuccessor, Welcomed: func() {
		swap := reduce.NoSwap
		if to.Has(frame.FeatureReplaced) {
			swap = reduce.Replaced
		} else if to.Has(frame.FeatureSuccessor) {
			swap = reduce.Successor
		}
		s.swap.Store(&swap)
		for _, x := range s.exports {
			if x.conf.Reduce != "" {
				x.wake.Wake()
			}
		}
	}})
}

// holdEnding asks a reducer to end the held values of some sources.
type holdEnding struct {
	sources sources.Selector
	done    chan error
}

// endHolds ends the held values of some sources, and returns when that is durable.
func (x *exporter) endHolds(selects sources.Selector) error {
	if plan.Hold(x.conf.Reduce) == 0 {
		return nil
	}
	ending, timeout := holdEnding{selects, make(chan error, 1)}, time.After(endingPatience)
	for queue := x.endings; ; {
		select {
		case queue <- ending:
			queue = nil
			x.wake.Wake()
		case err := <-ending.done:
			return err
		case <-timeout:
			return errors.New("its rule has readings waiting")
		}
	}
}

// serveEnding does what endHolds has asked for, if anything. The reducer must have all readings.
func (r *reducer) serveEnding(ctx context.Context) (err error) {
	select {
	case ending := <-r.x.endings:
		for done := false; !done && err == nil; {
			done = r.EndHolds(ending.sources)
			err = r.commit(ctx)
		}
		ending.done <- err
	default:
	}
	return err
}
