package waves

import (
	"bytes"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/release"
)

// Start replaces the order. If the release is the same, its successes and running trials still count,
// and the edges that have failed may try again.
func (r *Rollout) Start(o Order) Change {
	c := Change{Order: &o}
	same := bytes.Equal(o.Signed.Text, r.Signed.Text)
	for key, t := range r.trials {
		switch {
		case t.State == fleet.UpgradeTrying && !same:
			t.Replaced = true
			c.Set(key, &t)
		case t.State == fleet.UpgradeTrying, t.State == fleet.UpgradeDone && same:
		default:
			c.Set(key, nil)
		}
	}
	return c
}

// Pause lets no further trial begin. Those that run continue.
func (r *Rollout) Pause() Change {
	if r.Halt == fleet.RolloutPaused {
		return Change{}
	}
	return Change{Order: r.halted(fleet.RolloutPaused)}
}

// Resume lets trials begin again. Earlier failures no longer count, but their edges get no new turn.
func (r *Rollout) Resume() Change {
	if r.Halt == "" {
		return Change{}
	}
	c := Change{Order: r.halted("")}
	for key, t := range r.trials {
		if t.State == fleet.UpgradeFailed && !t.Forgiven {
			t.Forgiven = true
			c.Set(key, &t)
		}
	}
	return c
}

func (r *Rollout) halted(halt fleet.RolloutState) *Order {
	o := r.Order
	o.Halt = halt
	return &o
}

// Stamped returns the order that replaces r's, with its stamp. That follows the clock, because a mere count
// would repeat itself at a restored hub.
func (r *Rollout) Stamped(o Order, now time.Time) Order {
	o.Stamp = max(r.Stamp+1, now.UnixMilli())
	return o
}

// Wants reports whether the edge should have the order now.
func (r *Rollout) Wants(e Edge) bool {
	switch e.State {
	case fleet.UpgradeOff, fleet.UpgradeImpossible, fleet.UpgradeTrying:
		return false
	}
	return r.Halt == "" && r.trial(e.Key).State != fleet.UpgradeFailed && !r.reached(e.Running) && r.Covers(e.Name)
}

// MayGo reports whether it is the edge's turn. A ready edge whose trial counts as running has missed
// its "go", and keeps its place.
func (r *Rollout) MayGo(e Edge) bool {
	if e.State != fleet.UpgradeReady || e.Order != r.ID {
		return false
	}
	n := r.tallies[e.Platform]
	room := n.trying < min(max(n.done, 1), MaxTrials) || r.trial(e.Key).State == fleet.UpgradeTrying
	return room && r.Wants(e)
}

// Grant begins the edge's trial. The change is empty unless [Rollout.MayGo].
func (r *Rollout) Grant(e Edge, now time.Time) (c Change) {
	if r.MayGo(e) {
		t := r.newTrial(e, now)
		c.Set(e.Key, &t)
	}
	return c
}

func (r *Rollout) newTrial(e Edge, now time.Time) Trial {
	t := Trial{
		Name: e.Name, Platform: e.Platform, Order: r.ID, State: fleet.UpgradeTrying, Results: r.trial(e.Key).Results,
		To: r.Manifest.Version, Deadline: now.Add(release.TrialLimit(r.Manifest.Trial) + reportTime),
	}
	if !r.reached(e.Running) {
		t.From = e.Running
	}
	return t
}

// Observe records what an edge's current status says about its trial.
func (r *Rollout) Observe(e Edge, now time.Time) (c Change) {
	t, known := r.trials[e.Key]
	begun := e.State == fleet.UpgradeTrying || e.State == fleet.UpgradeDone || e.State == fleet.UpgradeFailed
	switch {
	case r.Awaits(e.Key):
	case t.State == fleet.UpgradeDone && e.State == fleet.UpgradeFailed && e.Order == t.Order: // it crashes since its confirmation
	case (!known || t.Replaced || t.State == fleet.UpgradeWaiting) && begun && e.Order == r.ID && r.Covers(e.Name):
		t = r.newTrial(e, now) // a restored hub has forgotten its "go"
	default:
		return c
	}
	switch {
	case e.State == fleet.UpgradeTrying:
	case e.State == fleet.UpgradeFailed && e.Order == t.Order:
		t.end(fleet.UpgradeFailed, e.Reason)
	case e.Running == t.To && (e.State == fleet.UpgradeDone || e.Program != ""): // a package says nothing about the release
		t.end(fleet.UpgradeDone, "")
	case t.Replaced || !r.MayGo(e):
		t.State, t.Reason, t.Overdue, t.Deadline = fleet.UpgradeWaiting, "", false, time.Time{}
	}
	if t != r.trials[e.Key] {
		c.Set(e.Key, &t)
	}
	return r.stopIfBad(c)
}

func (t *Trial) end(result fleet.UpgradeState, reason string) {
	t.State, t.Reason, t.Overdue = result, reason, false
	t.Results++
}

// Expire fails the trials that have no result by their deadline. It drops those of edges that the hub no
// longer admits, because these cannot report. next is the earliest deadline that remains, or zero.
func (r *Rollout) Expire(now time.Time, admitted func(key string) bool) (c Change, next time.Time) {
	for key, t := range r.trials {
		switch {
		case t.State != fleet.UpgradeTrying:
		case !admitted(key):
			c.Set(key, nil)
		case !now.Before(t.Deadline):
			t.end(fleet.UpgradeFailed, "it has not reported the result of its trial")
			t.Overdue = true
			c.Set(key, &t)
		case next.IsZero() || t.Deadline.Before(next):
			next = t.Deadline
		}
	}
	return r.stopIfBad(c), next
}

// stopIfBad adds the rollout's stop to a change with one failure too many. Each platform counts alone,
// so that the successes of one do not hide a bad program for another.
func (r *Rollout) stopIfBad(c Change) Change {
	for _, t := range c.Trials {
		if r.Halt != "" || t == nil || t.Replaced || t.State != fleet.UpgradeFailed {
			continue
		}
		if n := r.Apply(c).tallies[t.Platform]; n.failed*resultsPerFailure > n.failed+n.done {
			c.Order = r.halted(fleet.RolloutStopped)
			break
		}
	}
	return c
}
