package hub

import (
	"cmp"
	"context"
	"slices"

	"petiole/hub/devices"
	"petiole/internal/access/accounts"
	"petiole/internal/fleet/plan"
)

// targetWarnings returns the warnings about the streams that an edge's exports begin to fill. before
// lists its previous exports.
func (e edgeServer) targetWarnings(ctx context.Context, r *devices.Rights, before []plan.Export) (warnings []string) {
	member := clusterNode(e.node)
	if member == nil {
		return nil
	}
	for _, x := range r.Exports {
		if slices.ContainsFunc(before, func(y plan.Export) bool { return y.To == x.To }) {
			continue
		}
		if w := member.Edges.TargetWarning(ctx, cmp.Or(r.Account, accounts.Global), x.To); w != "" && !slices.Contains(warnings, w) {
			warnings = append(warnings, w)
		}
	}
	return warnings
}

// invitedTargetWarnings is targetWarnings for new invitations. It returns each warning once.
func (e edgeServer) invitedTargetWarnings(ctx context.Context, made []devices.Invited) (warnings []string) {
	isNew := map[string]bool{}
	for _, m := range made {
		isNew[m.Name] = true
	}
	for _, i := range e.invited.Unused() {
		if isNew[i.Name] {
			warnings = append(warnings, e.targetWarnings(ctx, &i.Rights, nil)...)
		}
	}
	slices.Sort(warnings)
	return slices.Compact(warnings)
}
