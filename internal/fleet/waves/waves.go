// Package waves decides when each edge may try a release, and when a rollout stops. It has no clock and
// does no I/O: each decision reads a [Rollout] and returns a [Change], which the registry stores.
//
// For each platform, as many trials may run as have succeeded. So the waves double, and an edge that is
// offline holds up no other.
package waves

import (
	"maps"
	"regexp"
	"strings"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/release"
)

const (
	// MaxTrials bounds the trials that run at once on one platform.
	MaxTrials = 50
	// resultsPerFailure is the number of a platform's results among which one may be a failure.
	resultsPerFailure = 20
	// reportTime is how long an edge has for its result, after its guard must have ended the trial.
	reportTime = 15 * time.Minute
)

// Order is what the operator has asked for.
type Order struct {
	ID       string           `json:"id"`
	Signed   release.Signed   `json:"signed"`
	Manifest release.Manifest `json:"manifest"`
	Pattern  string           `json:"pattern"`
	Literal  bool             `json:"literal,omitempty"` // Pattern is an edge's name, so "*" is no wildcard
	Hours    plan.Schedule    `json:"hours,omitempty"`
	Started  time.Time        `json:"started"`
	// Halt is [fleet.RolloutPaused] or [fleet.RolloutStopped] while no trial may begin.
	Halt fleet.RolloutState `json:"halt,omitempty"`
	// Stamp rises with each change of the order. Edges keep the highest, and so recognize a hub that has
	// forgotten a change. A stored order may lack it.
	Stamp int64 `json:"stamp,omitempty"`
}

// Trial is an edge's latest turn.
type Trial struct {
	Name     string `json:"name"`
	Platform string `json:"platform"`
	Order    string `json:"order"`          // the ID that the edge had
	From     string `json:"from,omitempty"` // the version that it ran before
	To       string `json:"to"`
	// State is trying, done or failed. It is waiting if the edge has given its turn back.
	State    fleet.UpgradeState `json:"state"`
	Deadline time.Time          `json:"deadline,omitzero"`
	Reason   string             `json:"reason,omitempty"`
	Overdue  bool               `json:"overdue,omitempty"`  // it has failed only for lack of a result
	Forgiven bool               `json:"forgiven,omitempty"` // the operator has resumed after this failure
	Results  int                `json:"results,omitempty"`  // how many results the edge has had
	// Replaced marks the trial of an earlier release. Only the history takes its result.
	Replaced bool `json:"replaced,omitempty"`
}

// Edge is an invited edge with its latest status.
type Edge struct {
	Name string
	Key  string // its device key, so new hardware under an old name starts afresh
	fleet.Upgrade
}

// Rollout is an order and its trials. It is immutable. The zero value has no order.
type Rollout struct {
	Order
	trials  map[string]Trial       // by device key
	tallies map[string]trialCounts // by platform
	pattern *regexp.Regexp
}

type trialCounts struct{ trying, done, failed int }

// Change is the result of a decision.
type Change struct {
	Order  *Order            // nil: unchanged
	Trials map[string]*Trial // by device key; nil deletes
}

// Empty reports whether c changes nothing.
func (c Change) Empty() bool { return c.Order == nil && len(c.Trials) == 0 }

// Set replaces an edge's trial, or deletes it if t is nil.
func (c *Change) Set(key string, t *Trial) {
	if c.Trials == nil {
		c.Trials = map[string]*Trial{}
	}
	c.Trials[key] = t
}

// Apply returns the rollout after a change.
func (r *Rollout) Apply(c Change) *Rollout {
	if c.Empty() {
		return r
	}
	next := &Rollout{r.Order, make(map[string]Trial, len(r.trials)), map[string]trialCounts{}, r.pattern}
	if c.Order != nil {
		next.Order, next.pattern = *c.Order, c.Order.compile()
	}
	maps.Copy(next.trials, r.trials)
	for key, t := range c.Trials {
		if t == nil {
			delete(next.trials, key)
		} else {
			next.trials[key] = *t
		}
	}
	for _, t := range next.trials {
		n := next.tallies[t.Platform]
		switch {
		case t.Replaced:
		case t.State == fleet.UpgradeTrying:
			n.trying++
		case t.State == fleet.UpgradeDone:
			n.done++
		case t.State == fleet.UpgradeFailed && !t.Forgiven:
			n.failed++
		}
		next.tallies[t.Platform] = n
	}
	return next
}

func (o *Order) compile() *regexp.Regexp {
	expr := regexp.QuoteMeta(o.Pattern)
	if !o.Literal {
		expr = strings.ReplaceAll(expr, `\*`, ".*")
	}
	re, _ := regexp.Compile("^" + expr + "$") // an invalid pattern covers no edge
	return re
}

// Covers reports whether the order's pattern matches an edge's name.
func (r *Rollout) Covers(name string) bool { return r.pattern != nil && r.pattern.MatchString(name) }

// trial returns an edge's turn for the current release. It is zero if the edge has had none.
func (r *Rollout) trial(key string) Trial {
	if t := r.trials[key]; !t.Replaced {
		return t
	}
	return Trial{}
}

// Awaits reports whether an edge still owes the result of a trial.
func (r *Rollout) Awaits(key string) bool {
	return r.trials[key].State == fleet.UpgradeTrying || r.trials[key].Overdue
}

// reached reports whether a version is at least the release's.
func (r *Rollout) reached(version string) bool {
	return release.Compare(version, r.Manifest.Version) >= 0
}
