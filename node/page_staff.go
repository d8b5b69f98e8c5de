package node

import (
	"context"
	"slices"
	"strings"

	"petiole/internal/config"
	"petiole/internal/nats/access/secret"
	"petiole/node/ops/admin"
	"petiole/node/ops/page"
)

// remoteCommands returns the commands that the HTTP listener serves, or nil if the program has none.
func (n *Node) remoteCommands() *page.Commands {
	if n.hooks.RemoteRoles == nil {
		return nil
	}
	return &page.Commands{On: func() bool { return len(n.Config().Staff()) > 0 }, Roles: n.hooks.RemoteRoles, Run: n.Command}
}

// admitStaff returns the admin or viewer whose password c has, or nil. Only the file decides: an auth
// callout or a JWT could give any user an admin's name.
func (o pageAuthorizer) admitStaff(c *page.Credentials) *page.Visitor {
	login, ok := o.n.Config().FindStaff(c.User)
	if !ok || !secret.Matches(login.Password, c.Password) {
		return nil
	}
	role := func() admin.Role {
		switch now, ok := o.n.Config().FindStaff(login.User); {
		case !ok || now.Password != login.Password:
			return 0
		case now.Admin:
			return admin.Admin
		}
		return admin.Viewer
	}
	return &page.Visitor{Name: login.User, Role: role, Recheck: func(context.Context) bool { return role() != 0 }}
}

const errNotStaff = page.RefusalError("the password is wrong, or the user is neither among the hub's `edges { admins }` nor among its `viewers`")

// wouldDisclose reports whether checking a user as a client could send an admin's or viewer's mistyped
// login to an auth callout.
func (o pageAuthorizer) wouldDisclose(user string) bool {
	cfg := o.n.Config()
	return (cfg.Auth.Callout != nil || cfg.Operator != nil) && slices.ContainsFunc(cfg.Staff(), func(s config.StaffLogin) bool {
		_, hasPassword := cfg.FindStaff(s.User)
		return hasPassword && strings.EqualFold(s.User, strings.TrimSpace(user))
	})
}
