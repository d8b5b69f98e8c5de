package upgrader

import (
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/release"
	"petiole/node/ops/launcher"
)

// Status returns what the hub is told, but with the whole reason.
func (u *Upgrader) Status() fleet.Upgrade {
	st := u.Hub.Status()
	u.mu.Lock()
	defer u.mu.Unlock()
	if st == u.reported && u.reason.Phrase != "" { // the link's service also sets the status
		st.Reason, st.Failed = u.reason.String(), u.failed
	}
	return st
}

// report sets the status of an upgrade.
func (u *Upgrader) report(state fleet.UpgradeState, up launcher.Upgrade, why launcher.Reason) {
	st := fleet.Upgrade{
		State: state, Platform: release.Platform, Running: u.Process.Version(), Package: u.installed,
		Order: up.Order, Version: up.Release.Version, Reason: u.Edge.Disclose(why),
	}
	if highest := u.Store.Version(); release.Compare(highest, st.Running) > 0 {
		st.Missing = highest
	}
	if r := u.state.Confirmed; r != nil && r.Version == st.Running {
		st.Program = r.Program.UnpackedHash
	}
	u.Hub.SetStatus(st)
	reported := u.Hub.Status()
	u.mu.Lock()
	defer u.mu.Unlock()
	u.reported, u.reason, u.failed = reported, why, time.Time{}
	if state == fleet.UpgradeFailed {
		u.failed = up.Time
	}
}

// reportState sets the status of an edge that works on no order.
func (u *Upgrader) reportState() {
	keys, _ := u.Edge.Consent()
	last, none := u.state.Upgrade, launcher.Upgrade{}
	switch {
	case u.OnTrial():
		u.report(fleet.UpgradeTrying, last, phrase(""))
	case len(keys) == 0:
		u.report(fleet.UpgradeOff, none, phrase(""))
	case u.obstacle != "":
		u.report(fleet.UpgradeImpossible, none, phrase(u.obstacle))
	case last.Step == launcher.Failed:
		u.report(fleet.UpgradeFailed, last, last.Reason)
	case last.Step == launcher.Confirmed && last.Release.Version == u.Process.Version():
		u.report(fleet.UpgradeDone, last, phrase(""))
	default:
		u.report(fleet.UpgradeIdle, none, phrase(""))
	}
}

func phrase(text string) launcher.Reason { return launcher.Reason{Phrase: text} }
