package fleet

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet/release"
)

// UpgradeState is an edge's step in an upgrade from the hub.
type UpgradeState string

// The states that concern no order.
const (
	UpgradeOff        UpgradeState = "off"          // the owner has not consented
	UpgradeImpossible UpgradeState = "not_possible" // as in a container, on Windows, or as root
	UpgradeIdle       UpgradeState = "idle"         // the edge would take an order
)

// The states of an order.
const (
	UpgradeFetching UpgradeState = "fetching" // the program crosses the line
	UpgradeWaiting  UpgradeState = "waiting"  // for room, the budget, the hours, a backlog or the owner
	UpgradeReady    UpgradeState = "ready"    // the edge waits for its turn
	UpgradeTrying   UpgradeState = "trying"   // from the hub's "go" to the end of the trial
	UpgradeDone     UpgradeState = "done"     // the release is confirmed
	UpgradeRefused  UpgradeState = "refused"  // the edge does not take the release, and has not restarted
	UpgradeFailed   UpgradeState = "failed"   // the trial has failed
)

// RollbackWaits is the reason of a failed trial that goes on serving.
const RollbackWaits = "its trial has failed, but the previous version could not start"

// Upgrade is what an edge says about upgrades from the hub.
type Upgrade struct {
	State    UpgradeState `json:"state"`
	Platform string       `json:"platform,omitempty"` // as a release's manifest names it
	Running  string       `json:"running,omitempty"`  // the version that runs now
	// Program is the hash of the running program, if that is a release from the hub.
	Program string `json:"program,omitempty"`
	// Package is the version of the installed program, if that has launched a release from the hub.
	Package string `json:"package,omitempty"`
	// Missing is a higher version that the edge had confirmed, and no longer runs.
	Missing string `json:"missing,omitempty"`
	// Order is the ID of the order that State concerns, and Version that of its release.
	Order   string `json:"order,omitempty"`
	Version string `json:"version,omitempty"`
	// Reason says why the edge waits, refuses, has failed or cannot upgrade, as in "it crashed".
	// A detail may follow after ": ". It is as private as the edge's log.
	Reason string `json:"reason,omitempty"`

	// These fields do not cross the link.
	Failed   time.Time `json:"failed,omitzero"`    // at the edge: when the trial has failed
	Unserved bool      `json:"unserved,omitempty"` // at the hub: the edge waits, because its node lacks the release
}

// conditions reports a downgrade that was not ordered. u may be nil.
func (u *Upgrade) conditions(now time.Time) (list health.List) {
	switch {
	case u == nil:
	case u.Missing != "":
		list.Add(health.ReleaseMissing.New("Upgrade it again, or install the package of %s: that release is missing, damaged or cannot start, so %s runs.", u.Missing, u.Running))
	case withoutDetail(u.Reason) == RollbackWaits: // the phrase is a constant of the link
		list.Add(health.RollbackWaits.New("Do not restart it, but fix what `edge upgrade` shows there: %s.", RollbackWaits))
	case u.State == UpgradeFailed && now.Sub(u.Failed).Abs() < health.Day:
		list.Add(health.UpgradeFailed.New("Tell the hub's operator that the upgrade to %s has failed: %s.", u.Version, withoutDetail(u.Reason)).Occurred(1, u.Failed))
	}
	return list
}

// packageConditions reports a package that could not link if the edge lost its release. u may be nil.
func (u *Upgrade) packageConditions() (list health.List) {
	if u != nil && release.TooOld(u.Package) {
		list.Add(health.PackageOld.New("Install the current package there: its package is older than %s, so the hub would refuse it after a restore.", release.Oldest))
	}
	return list
}

// WithoutDetail returns a copy whose reason has no detail. u may be nil.
func (u *Upgrade) WithoutDetail() *Upgrade {
	if u == nil {
		return nil
	}
	brief := *u
	brief.Reason = withoutDetail(u.Reason)
	return &brief
}

func withoutDetail(reason string) string {
	phrase, _, _ := strings.Cut(reason, ": ")
	return phrase
}

// RolloutState says whether a rollout starts trials.
type RolloutState string

// The states of a rollout.
const (
	RolloutRunning    RolloutState = "running"
	RolloutDone       RolloutState = "done"       // edges that join later still get the release
	RolloutIncomplete RolloutState = "incomplete" // no edge waits, but some have failed, refuse or cannot upgrade
	RolloutPaused     RolloutState = "paused"     // by `hub edges upgrade --stop`
	RolloutStopped    RolloutState = "stopped"    // by itself, after failures
)

// Rollout is the progress of a release among the edges that match a pattern.
type Rollout struct {
	Version string       `json:"version"`
	Pattern string       `json:"pattern"`
	Hours   string       `json:"hours,omitempty"` // in each edge's local time
	Started time.Time    `json:"started"`
	State   RolloutState `json:"state"`
	// Trouble says why the rollout cannot continue without the operator, and what to do.
	Trouble string `json:"trouble,omitempty"`

	// Each edge counts once.
	Done    int `json:"done"`
	Trying  int `json:"trying"`
	Waiting int `json:"waiting"` // offline, fetching, waiting or ready
	Failed  int `json:"failed"`
	Refused int `json:"refused"`
	Unable  int `json:"unable"` // off or not possible

	Edges []RolloutEdge `json:"edges,omitempty"` // sorted by name
	// Former lists the revoked or replaced edges whose failures still count towards a stop.
	Former []RolloutEdge `json:"former,omitempty"`
}

// RolloutEdge is one edge's part in a rollout.
type RolloutEdge struct {
	Name    string       `json:"name"`
	State   UpgradeState `json:"state"`
	Running string       `json:"running,omitempty"` // its version
	Reason  string       `json:"reason,omitempty"`
}

// Add lists and counts an edge.
func (r *Rollout) Add(e RolloutEdge) {
	r.Edges = append(r.Edges, e)
	switch e.State {
	case UpgradeDone:
		r.Done++
	case UpgradeTrying:
		r.Trying++
	case UpgradeFailed:
		r.Failed++
	case UpgradeRefused:
		r.Refused++
	case UpgradeOff, UpgradeImpossible:
		r.Unable++
	default:
		r.Waiting++
	}
}

// DropDetails removes the details from the edges' reasons; see [Upgrade.Reason].
func (r *Rollout) DropDetails() {
	for _, edges := range [][]RolloutEdge{r.Edges, r.Former} {
		for i := range edges {
			edges[i].Reason = withoutDetail(edges[i].Reason)
		}
	}
}

// onTrial reports whether the hub still awaits the result of the named edge's trial. r may be nil.
func (r *Rollout) onTrial(edge string) bool {
	return r != nil && r.Trying > 0 && slices.ContainsFunc(r.Edges, func(e RolloutEdge) bool { return e.Name == edge && e.State == UpgradeTrying })
}

// Summary returns a line such as "0.5.0 for store-*: stopped; 2 done, 397 waiting, 1 failed".
func (r *Rollout) Summary() string {
	var line strings.Builder
	fmt.Fprintf(&line, "%s for %s: %s; %d done", r.Version, r.Pattern, r.State, r.Done)
	for _, count := range []struct {
		n    int
		what string
	}{{r.Trying, "on trial"}, {r.Waiting, "waiting"}, {r.Failed, "failed"}, {r.Refused, "refused"}, {r.Unable, "not possible"}} {
		if count.n > 0 {
			fmt.Fprintf(&line, ", %d %s", count.n, count.what)
		}
	}
	return line.String()
}
