package planning

import (
	"fmt"
	"slices"

	"petiole/hub/fleet/registry"
)

// This file keeps a restored hub from locking out the clients of edges that have a newer plan.

const applyNewest = "apply the newest fleet file with its original secrets"

// behindNote says what to do about an edge that has a newer plan.
func (r *review) behindNote(u *registry.Updated) string {
	const note = "the edge has a newer plan, as after a restore of the hub, and keeps it until this one is the same; "
	if use := r.lostPassword(u); use != "" {
		return note + applyNewest + ", because its " + use
	}
	return note + "compare with `edge plan` there and repeat the other lost changes, or send this plan with `hub edges set NAME --force`, which ends all that it lacks"
}

// lostPassword describes a password in use that only an edge's newer plan has, or returns "".
func (r *review) lostPassword(u *registry.Updated) string {
	if !r.behind(u.Target) {
		return ""
	}
	if uses := u.Clients.Lacks(r.reports[u.Key].Logins); len(uses) > 0 {
		return uses[0].String()
	}
	return ""
}

// checkOutdatedUsers refuses to invite an edge again while the hub's users may be older than those of its computer.
// A join replaces even a newer plan.
func (p *Planner) checkOutdatedUsers(i *InviteRequest, d *registry.Device) error {
	if i.Yes || d.Clients == nil || !p.reportOf(d).Plan.HasNewer() {
		return nil
	}
	return fmt.Errorf("edge %q has reported a newer plan, as after a restore of the hub, so this invitation may bring back withdrawn passwords; "+
		"nothing is changed: %s, and then repeat the command with --yes", d.Name, applyNewest)
}

// disputed is [registry.Update.Disputed].
func (r *review) disputed(secret string, targets []registry.Target) bool {
	for i := range targets {
		t, report := &targets[i], r.reports[targets[i].Key]
		hasPlan := report != nil && report.Plan != nil
		if hasPlan && slices.Contains(t.Clients.SecretNames(), secret) && report.Plan.HasOtherSecret(secret) {
			return true
		}
	}
	return false
}
