package link

import (
	"slices"
	"time"

	"golang.org/x/time/rate"

	"petiole/internal/fleet/plan"
	"petiole/sync/transfer"
)

// A session paces its own frames under a used-up budget; see [priority.Class]. That does not bound what
// links cost that keep ending: each takes a handshake, a plan and reports, and quick rounds before them.
// So the edge keeps one allowance across links, and charges it with what the transports count.

// Sizes of the allowance, in bytes.
const (
	upkeepRate    = 9.2     // per Timing.Reconnect, beside the idle link: 24 MB a month
	upkeepSavings = 600_000 // the most that may be saved up
	upkeepReserve = 100_000 // quick rounds leave this much to the links
	upkeepPerLink = 50_000  // the most that one link takes from the savings, so no wait exceeds about an hour
)

// unpaidLinks explains why an edge makes no attempt.
const unpaidLinks = "the monthly budget is used up and links keep ending, so the next attempt waits for up to an hour; raise `monthly`"

// month is the period of all monthly figures.
const month = 30 * 24 * time.Hour

// upkeep is that allowance. Only Edge.run uses it. The zero value has all its savings.
type upkeep struct {
	spent   float64 // of the savings
	idle    float64 // what the latest link cost per Timing.Reconnect while it was idle
	usedUp  bool    // the budget at the latest settlement
	at      time.Time
	counted int64
}

// counted returns the bytes that the transports have counted.
func (e *Edge) counted() int64 {
	if e.traffic == nil {
		return 0
	}
	sent, received := e.traffic()
	return sent + received
}

// chargeUpkeep charges the traffic since the latest call, but at most limit bytes more than the allowance
// has gained. It returns what is left of the savings, which may be negative.
func (e *Edge) chargeUpkeep(limit float64) (left float64) {
	u, now := &e.upkeep, time.Now()
	counted, usedUp := e.counted(), e.usedUp()
	if u.usedUp && usedUp {
		gained := (upkeepRate + u.idle) * float64(now.Sub(u.at)) / float64(e.conf.Timing.Reconnect)
		u.spent = max(u.spent+min(float64(counted-u.counted)-gained, limit), 0)
	} else {
		u.spent = 0
	}
	u.usedUp, u.at, u.counted = usedUp, now, counted
	return upkeepSavings - u.spent
}

// upkeepLeft is chargeUpkeep for the time between links. The allowance does not apply while messages of
// high priority may wait.
func (e *Edge) upkeepLeft() float64 {
	left := float64(upkeepSavings)
	if e.usedUp() && e.highPriorityMayWait() {
		e.chargeUpkeep(0)
	} else {
		left = e.chargeUpkeep(upkeepSavings)
	}
	if was := e.unpaid.Swap(left < 0); left < 0 && !was {
		e.log.Warn(unpaidLinks)
	}
	return left
}

// highPriorityMayWait reports whether traffic of high priority needs a link. Only an export shows a
// backlog: a live message needs the link before it is published, and an import's backlog is at the hub.
func (e *Edge) highPriorityMayWait() bool {
	if e.urgent() {
		return true
	}
	if !slices.ContainsFunc(e.conf.Exports, func(x transfer.Export) bool { return x.Priority == plan.High }) {
		return false
	}
	status := e.sender.Status(time.Now())
	for i, x := range e.conf.Exports {
		if x.Priority == plan.High && status[i].LagMsgs > 0 {
			return true
		}
	}
	return false
}

// chargeLink settles the allowance for a session that has ended. One that serves high priority is free.
func (e *Edge) chargeLink(s *uplink) {
	e.upkeep.idle = float64(s.idleCost()) * float64(e.conf.Timing.Reconnect) / float64(month)
	if s.Window().Carried() || e.urgent() {
		e.chargeUpkeep(0)
	} else {
		e.chargeUpkeep(upkeepPerLink)
	}
}

// spareChecks is the number of the watchdog's checks that an edge with a used-up budget may save up. It
// gains one an hour.
const spareChecks = 12

func newChecks(t *Timing) *rate.Limiter {
	return rate.NewLimiter(rate.Every(slowAfter*t.Reconnect), spareChecks)
}

// mayCheck reports whether the watchdog may spend as many bytes as a handshake takes.
func (e *Edge) mayCheck() bool { return !e.usedUp() || e.checks.Allow() }
