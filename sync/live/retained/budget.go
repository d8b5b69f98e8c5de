package retained

import (
	"errors"
	"time"

	"petiole/internal/fleet/plan"
	"petiole/sync/transport"
)

// All entries share the lane for retained messages. So its writer never waits for the monthly budget: it
// pauses the entry that has no room, and goes on with the others.

var errPaused = errors.New("the monthly budget has no room for the entry's retained messages")

// maxBudgetPause limits a pause, because the gate remembers only the lane's latest request.
const maxBudgetPause = time.Hour

// laneUrgency returns the urgency of the entry's requests.
func (f *flow) laneUrgency() transport.Urgency {
	if f.Priority == plan.High {
		return transport.UrgencyBulkHigh
	}
	return transport.UrgencyBulkLow
}

// checkBudget pauses the flow and returns errPaused if the budget stops its priority.
func (r *Sync) checkBudget(f *flow) error {
	if changed := r.s.Window().Stopped(f.laneUrgency()); changed != nil {
		return f.pause(changed)
	}
	return nil
}

// pause stops the flow until the gate closes retry. It returns errPaused.
func (f *flow) pause(retry <-chan struct{}) error {
	f.retry, f.pausedUntil = retry, time.Now().Add(maxBudgetPause)
	return errPaused
}

// isPaused reports whether the flow's pause lasts, and ends one that is over.
func (f *flow) isPaused() bool {
	select {
	case <-f.retry:
	default:
		if f.retry != nil && time.Now().Before(f.pausedUntil) {
			return true
		}
	}
	f.retry = nil
	return false
}
