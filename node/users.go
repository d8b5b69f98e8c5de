package node

import (
	"reflect"
	"slices"

	"petiole/internal/config"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
)

// This file gives the broker its users: those of the node's file, and those of its plan.

// usersOf returns the plan's users, and those of the file that the plan has not replaced.
func usersOf(c *config.Config) []broker.User {
	inFile, replaced := ownUsers(c), c.ReplacedUsers()
	users := slices.DeleteFunc(slices.Clone(inFile), func(u broker.User) bool { return slices.Contains(replaced, u.Name) })
	planned, _ := c.PlannedUsers()
	for i := range planned {
		p := &planned[i]
		var own *broker.User
		if k := slices.IndexFunc(inFile, func(u broker.User) bool { return u.Name == p.Name }); k >= 0 {
			own = &inFile[k]
		}
		if passwords := passwordsOf(c.Plan.Clients, p, own); len(passwords) > 0 {
			users = append(users, broker.User{
				Name: p.Name, Passwords: passwords, Account: c.Link.Account, ConnTypes: p.Types, Permissions: plannedPermissions(p.Permissions),
			})
		}
	}
	return users
}

func ownUsers(c *config.Config) (users []broker.User) {
	if c.Auth.User != "" {
		users = append(users, broker.User{Name: c.Auth.User, Password: c.Auth.Password})
	}
	for _, u := range c.Auth.Users {
		users = append(users, broker.User{
			Name: u.Name, Password: u.Password, NKey: u.Nkey, Account: u.Account, ConnTypes: u.ConnTypes, Permissions: permissions(u.Permissions),
		})
	}
	return users
}

// passwordsOf returns the passwords of a planned user. own is the file's user of its name, or nil. Its password
// comes last, so that a client whose password is also among the hashes no longer counts as using it.
func passwordsOf(set *logins.Set, u *logins.User, own *broker.User) (list []broker.Password) {
	for _, name := range u.Passwords {
		if hash := set.Hash(u.Name, name); hash != "" {
			list = append(list, broker.Password{Name: name, Secret: hash})
		}
	}
	if own != nil && slices.Contains(u.Passwords, logins.Own) {
		list = append(list, broker.Password{Secret: own.Password})
	}
	return list
}

// permissions translates a user's configured permissions for the broker.
func permissions(p *config.Permissions) *broker.Permissions {
	if p == nil {
		return nil
	}
	may := &broker.Permissions{Publish: broker.SubjectPermission(p.Publish), Subscribe: broker.SubjectPermission(p.Subscribe)}
	if r := p.Responses; r != nil {
		may.Responses = &broker.ResponsePermission{Max: r.Max, Expires: r.Expires}
	}
	return may
}

func plannedPermissions(p *logins.Permissions) *broker.Permissions {
	if p == nil {
		return nil
	}
	return &broker.Permissions{Publish: p.Publish, Subscribe: p.Subscribe, Responses: (*broker.ResponsePermission)(p.Responses)}
}

// users is usersOf, with the users of an unsaved plan in place of the saved one's.
func (n *Node) users(c *config.Config) []broker.User {
	if n.unsavedPlan != nil && c.Joined() {
		c = new(*c)
		c.Plan = n.unsavedPlan
	}
	return usersOf(c)
}

// SetUnsavedPlanLocked applies the users of a plan that a full disk keeps the node from saving. They hold until
// the next call, whose p may be nil. Call it within [Node.Reconfigure].
func (n *Node) SetUnsavedPlanLocked(p *plan.Plan) {
	n.unsavedPlan = p
	n.ApplyUsersLocked()
}

// ApplyUsersLocked gives the broker the users of the present configuration. It disturbs only the clients whose
// logins have ended. Call it within [Node.Reconfigure], after the plan's exports have got their streams.
func (n *Node) ApplyUsersLocked() {
	c, opts := n.Config(), n.Broker.Settings().Options
	users := n.users(c)
	if reflect.DeepEqual(users, opts.Users) {
		return
	}
	opts.Users = users
	if err := n.Broker.Reload(opts); err != nil { // a valid plan causes none
		n.Log.Error("the plan's users are not applied; restart the program", "error", err)
		return
	}
	n.denials.clear()
	n.reloadMQTT(c.MQTT)
	if n.Ready() != 0 {
		n.reloadLeafs(n.leafOptions(c))
	}
}
