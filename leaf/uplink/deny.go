package uplink

import (
	"cmp"

	"petiole/internal/access/accounts"
	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/sync/export"
)

// warnOfCopies logs the streams through which a denied message could reach the plan's entries under another
// subject. The hub may have set them up while it had manage, and nothing tells them from the owner's.
func (u *Uplink) warnOfCopies(c *config.Config) {
	if u.node.Engine == nil || !c.Joined() || len(c.Link.Deny) == 0 || c.LinkSettings().Manage {
		return
	}
	var names []string
	for _, st := range u.node.Engine.StreamsOf(cmp.Or(c.Link.Account, accounts.Global)) {
		if cfg := st.SharedConfig(); cfg.Import == nil && (cfg.IsCopy() || cfg.SubjectTransform != nil || cfg.RePublish != nil) {
			names = append(names, st.Name())
		}
	}
	if len(names) > 0 {
		u.node.Log.Warn("these streams copy, rename or republish messages, and `link { deny }` cannot follow every such path; review them, above all if the hub has had `manage`", "streams", names)
	}
}

// denierOf returns [export.SubjectExport.Denier] for x.
func (u *Uplink) denierOf(x *export.SubjectExport) func() *plan.Local {
	return func() *plan.Local {
		if c := u.node.Config(); c.DenyLimits(cmp.Or(x.Account, accounts.Global), []byte(x.Subjects[0])) {
			return &c.Link
		}
		return nil
	}
}
