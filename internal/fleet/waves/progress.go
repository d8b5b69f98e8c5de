package waves

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"petiole/internal/fleet"
	"petiole/internal/fleet/release"
)

// Progress describes the rollout, or returns nil if there is none. edges are those that the hub admits,
// sorted by name.
func (r *Rollout) Progress(edges []*fleet.Edge) *fleet.Rollout {
	if r.ID == "" {
		return nil
	}
	p := &fleet.Rollout{Version: r.Manifest.Version, Pattern: r.Pattern, Hours: string(r.Hours), Started: r.Started, Former: r.formerFailures(edges)}
	for _, e := range edges {
		if r.Covers(e.Name) || r.trial(e.ID).State == fleet.UpgradeTrying {
			part := fleet.RolloutEdge{Name: e.Name}
			part.State, part.Reason = r.stateOf(e)
			if !r.trial(e.ID).Overdue { // otherwise either version may run
				part.Running = running(e)
			}
			p.Add(part)
		}
	}
	switch {
	case r.Halt != "":
		p.State = r.Halt
	case p.Waiting+p.Trying > 0 || len(p.Edges) == 0:
		p.State = fleet.RolloutRunning
	case p.Done == len(p.Edges):
		p.State = fleet.RolloutDone
	default:
		p.State = fleet.RolloutIncomplete
	}
	switch {
	case p.State == fleet.RolloutIncomplete && p.Done == 0 && !r.hasSucceeded():
		p.Trouble = fmt.Sprintf("The upgrade to %s has succeeded at no edge, and none waits for it. "+
			"`hub edges upgrade` shows why; remove the cause, or give it up with --stop.", p.Version)
	case p.State == fleet.RolloutStopped:
		p.Trouble = fmt.Sprintf("The upgrade to %s has stopped, because too many trials have failed. "+
			"`hub edges upgrade` shows them; continue with --resume, or give it up with --stop.", p.Version)
	}
	return p
}

// hasSucceeded reports whether any edge has confirmed the release, even one that is gone.
func (r *Rollout) hasSucceeded() bool {
	for _, n := range r.tallies {
		if n.done > 0 {
			return true
		}
	}
	return false
}

// formerFailures lists the failures that count, although their edges are not among the admitted ones.
func (r *Rollout) formerFailures(admitted []*fleet.Edge) (list []fleet.RolloutEdge) {
	former := maps.Clone(r.trials)
	for _, e := range admitted {
		delete(former, e.ID)
	}
	for _, t := range former {
		if t.State == fleet.UpgradeFailed && !t.Forgiven && !t.Replaced {
			list = append(list, fleet.RolloutEdge{Name: t.Name, State: t.State, Reason: t.Reason})
		}
	}
	slices.SortFunc(list, func(a, b fleet.RolloutEdge) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// otherBuild reports whether an edge runs the release's version, but not its program.
func (r *Rollout) otherBuild(st *fleet.Upgrade) bool {
	p, found := r.Manifest.Program(st.Platform)
	return found && st.Running == r.Manifest.Version && st.Program != "" && st.Program != p.UnpackedHash
}

func running(e *fleet.Edge) string {
	if e.Upgrade == nil {
		return e.Version
	}
	return cmp.Or(e.Upgrade.Running, e.Version)
}

// stateOf combines an edge's trial with its last known status.
func (r *Rollout) stateOf(e *fleet.Edge) (_ fleet.UpgradeState, reason string) {
	t, st := r.trial(e.ID), cmp.Or(e.Upgrade, &fleet.Upgrade{State: fleet.UpgradeOff})
	trying := st.State == fleet.UpgradeTrying
	settled := r.reached(running(e)) && !trying && (st.State != fleet.UpgradeFailed || st.Version != running(e))
	switch {
	case t.State == fleet.UpgradeTrying && !e.Online:
		return t.State, "it is offline, and keeps its turn until " + t.Deadline.UTC().Format("2006-01-02 15:04 MST")
	case t.State == fleet.UpgradeTrying, t.State == fleet.UpgradeFailed && !settled:
		return t.State, t.Reason
	case t.State == fleet.UpgradeDone && (settled || !e.Online): // the status of an offline edge may be older than its result
		return t.State, ""
	case settled && release.Compare(running(e), r.Manifest.Version) > 0 && !r.hasSucceeded(): // otherwise a package has overtaken the rollout
		return fleet.UpgradeRefused, "it runs a higher version, and takes no lower one"
	case settled && r.otherBuild(st):
		return fleet.UpgradeRefused, "it runs another program of this version; sign a higher version"
	case settled:
		return fleet.UpgradeDone, ""
	case e.Site:
		return fleet.UpgradeImpossible, "it is a site; install the hub's package there, and upgrade its edges with its own `hub edges upgrade`"
	case running(e) == "" && e.Upgrade == nil:
		return fleet.UpgradeWaiting, "it has never linked, or was forgotten; revoke it if it is gone"
	case st.State == fleet.UpgradeOff:
		return st.State, "it needs its owner's consent by `edge allow --upgrades KEY`"
	case st.State == fleet.UpgradeImpossible, st.State == fleet.UpgradeRefused && st.Order == r.ID,
		st.State == fleet.UpgradeFailed && r.reached(running(e)):
		return st.State, st.Reason
	case !e.Online:
		return fleet.UpgradeWaiting, "it is offline"
	case st.Unserved:
		return fleet.UpgradeWaiting, "its node of the hub lacks the release"
	case trying && st.Order != r.ID:
		return fleet.UpgradeWaiting, "it is in the trial of an earlier upgrade"
	case st.Order != r.ID, st.State == fleet.UpgradeFetching && r.Halt != "":
		return fleet.UpgradeWaiting, ""
	case st.State == fleet.UpgradeFetching && e.Budget.StopsBulk():
		return fleet.UpgradeWaiting, fleet.Exhausted
	case st.State == fleet.UpgradeFetching, st.State == fleet.UpgradeReady:
		return st.State, ""
	}
	return fleet.UpgradeWaiting, st.Reason
}
