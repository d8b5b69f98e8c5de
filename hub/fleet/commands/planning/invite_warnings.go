package planning

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"petiole/hub/fleet/change"
	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/health"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
)

// warnings says what new invitations change for the edges that have joined before. It names doubtful entries,
// a shared prefix and a difference from the group for one edge only.
func (i *InviteRequest) warnings(ctx context.Context, r *review) (warnings []string) {
	var shared, differing, targets []string
	groupNotes, targetNotes := r.groupNotes(), r.targetNotes(ctx)
	seen := map[string]bool{}
	for k := range r.Updates {
		u := &r.Updates[k]
		if account := cmp.Or(u.Account, accounts.Global); !seen[account] {
			seen[account] = true
			if !r.Node.Config().Reachable(account) {
				warnings = append(warnings, fmt.Sprintf("account %s has no users, so no client can read what %q sends: repeat the command with --account, or give that account a user", account, u.Name))
			}
		}
		if k == 0 {
			warnings = append(warnings, u.Warnings(&u.Before)...)
		}
		if _, unknown := r.Registry.Device(u.Name); unknown == nil {
			warnings = append(warnings, changeWarnings(u.Name, &u.Before, &u.Rights)...)
		}
		if len(shared) == 0 {
			shared = r.effects[k].Clashes
		}
		if notes := groupNotes(u); len(differing) == 0 && len(notes) > 0 {
			differing = []string{fmt.Sprintf("%q: %s", u.Name, notes[0])}
		}
		targets = append(targets, targetNotes(&u.Rights, &registry.Rights{})...)
	}
	slices.Sort(targets)
	warnings = slices.Concat(warnings, shared, differing, slices.Compact(targets))
	return warnings
}

// changeWarnings lists what the named edge loses and gains when it uses its invitation. The hub cannot
// know its backlog at that time, so an export that ends is no error.
func changeWarnings(name string, before, next *registry.Rights) (warnings []string) {
	for _, line := range next.GrantsFrom(before) {
		warnings = append(warnings, fmt.Sprintf("%q changes: %s", name, line))
	}
	for _, x := range registry.Ended(before.Exports, next.Exports) {
		warnings = append(warnings, fmt.Sprintf("the export %q of %q ends or loses subjects; if the same store joins, the hub may never get the messages that wait there: to keep them, repeat the command with that export", x, name))
	}
	return warnings
}

// reportOf returns what the hub knows of a device. That is empty before its first link.
func (p *Planner) reportOf(d *registry.Device) *fleet.Edge {
	return cmp.Or(change.ReportsByKey(p.Scope.Report().Edges)[d.Key], &fleet.Edge{})
}

// removedValueWarnings names the imports whose retained values a new computer may be unable to restore.
func (p *Planner) removedValueWarnings(r *registry.Request) (warnings []string) {
	for _, im := range r.Imports {
		if !im.Deliver {
			continue
		}
		if o, _ := p.Streams.Outline(cmp.Or(r.Account, accounts.Global), im.Stream); o.Trimmed {
			warnings = append(warnings, fmt.Sprintf("the limits of %s may have removed retained values, which the new computer of %q would lack: publish those of %s again",
				im.Stream, r.Name, cmp.Or(im.Filter, "that stream")))
		}
	}
	return warnings
}

// backlogWarnings says what becomes of the last messages of a replaced device, unless the command has settled that.
func (i *InviteRequest) backlogWarnings(d *registry.Device, old *fleet.Edge) []string {
	switch {
	case i.Collect, i.Close != "", old.Seen.IsZero(), !old.Online && !d.Revoked.IsZero():
		return nil
	case old.Online:
		return []string{fmt.Sprintf("the old computer of %q is linked: if it goes on taking messages after the new one has joined, repeat the command with --collect. "+
			"Otherwise stop it within the hour before that join", d.Name)}
	}
	warning := fmt.Sprintf("the old computer of %q was last heard at %s: what it has taken since is only on its disk, so keep that; `hub edges collect` lets it deliver",
		d.Name, old.Seen.UTC().Format(time.DateTime+" MST"))
	if len(old.Completeness) > 0 && commands.MaySignOff(old) {
		warning += ". If it has not run since, repeat the command with --close REASON"
	}
	return []string{warning}
}

// oldDeviceWarnings names what else stays in the store of a replaced device, such as what its owner has allowed.
func (p *Planner) oldDeviceWarnings(d *registry.Device, old *fleet.Edge) (warnings []string) {
	if old.Online && slices.ContainsFunc(d.Exports, func(x plan.Export) bool { return plan.Summarises(x.Reduce) }) {
		warnings = append(warnings, fmt.Sprintf("the old computer of %q sends its last summaries only when their period ends: it needs --collect, and must stay on until then", d.Name))
	}
	if old.Online && slices.ContainsFunc(d.Exports, func(x plan.Export) bool { return plan.Hold(x.Reduce) > 0 }) {
		warnings = append(warnings, fmt.Sprintf("the old computer of %q counts no run time once the new one has joined: move its devices right after the join", d.Name))
	}
	if old.Reported.List().Has(health.MQTTWaiting) {
		warnings = append(warnings, fmt.Sprintf("the old computer of %q has messages for absent MQTT clients, which the new one does not get: let those clients connect to it first", d.Name))
	}
	for _, im := range old.Imports {
		if im.Read.Reached() > 0 {
			warnings = append(warnings, fmt.Sprintf("the consumers of %s stay on the old computer of %q, and what they process after the join may come again: "+
				"move their programs right after the join, and compare with `hub edges show`", im.Stream, d.Name))
		}
	}
	if old.SharesLog || old.Reported == nil && p.HasLog(d.Key) {
		warnings = append(warnings, fmt.Sprintf("the old computer of %q had allowed logs: run `edge allow --logs` on the new one", d.Name))
	}
	if old.Upgrade != nil && old.Upgrade.State != fleet.UpgradeOff {
		warnings = append(warnings, fmt.Sprintf("the old computer of %q had allowed upgrades: run `edge allow --upgrades KEY` on the new one", d.Name))
	}
	return warnings
}

// grantsOf lists all that invitations grant.
func grantsOf(invitations []registry.Updated) []change.Summary {
	var single []change.Summary
	for i := range invitations {
		single = append(single, about(&invitations[i], invitations[i].GrantsFrom(&registry.Rights{})...))
	}
	return change.Summarise(single)
}
