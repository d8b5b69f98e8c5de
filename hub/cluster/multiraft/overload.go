package multiraft

import (
	"slices"
	"time"
)

// A node that lacks processor time sends and reads late. If that passed for a death, each election would add to the load
// that causes the next. So all nodes stretch their ticks while one of them is overloaded. Nodes send heartbeats as before.

const (
	overloadDelay  = missTicks * tickInterval / 2 // a node whose timer fires later than this counts as overloaded
	overloadMemory = 5 * time.Second              // for how long it does
	stretchedTick  = idleBeatTicks * tickInterval // idle groups keep their heartbeats, which a node with short ticks expects
)

// loadWatch detects late timers, and says which timers are ticks.
type loadWatch struct{ until, ticked time.Time }

// overloaded takes when a timer was due, and when it has fired.
func (w *loadWatch) overloaded(due, now time.Time) bool {
	if now.Sub(due) > overloadDelay {
		w.until = now.Add(overloadMemory)
	}
	return now.Before(w.until)
}

func (w *loadWatch) tickDue(now time.Time, stretched bool) bool {
	if stretched && now.Sub(w.ticked).Round(tickInterval) < stretchedTick {
		return false
	}
	w.ticked = now
	return true
}

// anyOverloaded reports whether this node or a live peer is overloaded.
func (ps *peers) anyOverloaded() bool {
	overloaded := func(p *peer) bool { return p.condition.Load()&nodeOverloaded != 0 && !p.missed() }
	return ps.own.Load()&nodeOverloaded != 0 || slices.ContainsFunc(ps.all(), overloaded)
}
