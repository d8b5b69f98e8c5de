package config

import (
	"cmp"
	"slices"
	"strings"

	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
)

// This file decides which of the plan's users an edge admits.

// checkClients refuses `link { clients }` beside logins that would hide the plan's users, or lead past them.
func (d *decoder) checkClients(c *Config, at func(string) value) {
	if !c.Link.Clients {
		return
	}
	refuse := func(what, remedy string) {
		d.fail(at("link.clients"), "cannot be combined with "+what, "", remedy)
	}
	const moveToPlan = "remove that, and give its clients users in the fleet file"
	switch {
	case c.Uplink != nil:
		refuse("a `hub` block, because such an edge gets no plan", "remove that block, and use `edge join`")
	case c.Operator != nil:
		refuse("an operator, whose JWTs define all users", "keep one of them")
	case c.Auth.Callout != nil:
		refuse("auth_callout, which decides all logins", "keep one of them")
	case c.Auth.Token != "":
		refuse("a token", moveToPlan)
	case c.MQTT != nil && c.MQTT.Logins.admitsAny():
		refuse("password_file, allow_anonymous or use_identity_as_username", moveToPlan+"; a password file can be their secret")
	}
	for _, p := range c.clientPorts() {
		if p.User != "" || p.Token != "" {
			refuse("the `authorization` of "+p.block, moveToPlan)
		}
	}
}

// PlannedUsers returns the plan's users that the edge admits, and its reasons against the others.
func (c *Config) PlannedUsers() (users []logins.User, refused []plan.Refusal) {
	if c.awaitsMove() {
		return nil, []plan.Refusal{{Entry: "clients", Reason: "only the passwords and permissions of the edge's file apply, until that has `link { clients: true }`"}}
	}
	if !c.Link.Clients || c.Plan == nil {
		return nil, nil
	}
	reasons, own := c.reservedUsers(), c.ownUserNames()
	for _, u := range c.Plan.Clients.All() {
		reason := reasons[u.Name]
		if slices.Equal(u.Passwords, []string{logins.Own}) && !slices.Contains(own, u.Name) {
			reason = "its only password is `own`, and the edge's file lacks that user"
		}
		if reason != "" {
			refused = append(refused, plan.Refusal{Entry: "user " + u.Name, Reason: reason})
		} else {
			users = append(users, u)
		}
	}
	return users, refused
}

// OwnPasswordWarning names the planned users whose password `own` the file lacks, or returns "". It is no mistake
// unless a client still has that password, so it raises no alarm.
func (c *Config) OwnPasswordWarning() string {
	users, _ := c.PlannedUsers()
	own := c.ownUserNames()
	var lacking []string
	for _, u := range users {
		if slices.Contains(u.Passwords, logins.Own) && !slices.Contains(own, u.Name) {
			lacking = append(lacking, u.Name)
		}
	}
	if len(lacking) == 0 {
		return ""
	}
	return "the password `own` does not work for " + strings.Join(lacking, ", ") + ", because the edge's file has no such user; " +
		"if a client still uses that password, add its user to `authorization` and reload"
}

// ReplacedUsers returns the file's users for which the plan decides: those that it lists, and those that it has removed.
func (c *Config) ReplacedUsers() []string {
	if !c.Link.Clients || c.Plan == nil {
		return nil
	}
	reserved, set := c.reservedUsers(), c.Plan.Clients
	return slices.DeleteFunc(c.ownUserNames(), func(name string) bool {
		listed := slices.ContainsFunc(set.All(), func(u logins.User) bool { return u.Name == name })
		return reserved[name] != "" || !listed && !slices.Contains(set.Removed(), name)
	})
}

// ReplacesMore reports whether a plan would decide for a user of the file for which the present one does not.
func (c *Config) ReplacesMore(p *plan.Plan) bool {
	next := *c
	next.Plan = p
	replaced := c.ReplacedUsers()
	return slices.ContainsFunc(next.ReplacedUsers(), func(name string) bool { return !slices.Contains(replaced, name) })
}

func (c *Config) ownUserNames() (names []string) {
	for _, u := range append(slices.Clip(c.Auth.Users), User{Name: c.Auth.User}) {
		if u.Name != "" {
			names = append(names, u.Name)
		}
	}
	return names
}

// reservedUsers returns the file's users that no plan may replace, each with the reason.
func (c *Config) reservedUsers() map[string]string {
	reasons, account := map[string]string{}, cmp.Or(c.Link.Account, accounts.Global)
	for _, u := range append(slices.Clip(c.Auth.Users), User{Name: c.Auth.User}) {
		if cmp.Or(u.Account, accounts.Global) != account {
			reasons[u.Name] = "the edge's file has a user of that name in another account than the link's"
		}
	}
	const anonymous = "the edge's file has that user as its no_auth_user"
	reasons[c.Auth.NoAuthUser] = anonymous
	for _, p := range c.clientPorts() {
		reasons[p.NoAuthUser] = anonymous
	}
	return reasons
}

// awaitsMove reports whether the edge ignores a plan that lists exactly the file's users, each with `own`.
// Then each planned user can log in, and no password works that the plan would end.
func (c *Config) awaitsMove() bool {
	if c.Link.Clients || c.Plan == nil || c.Plan.Clients == nil || c.admitsUnlisted() {
		return false
	}
	reserved, planned := c.reservedUsers(), c.Plan.Clients.All()
	own := slices.DeleteFunc(c.ownUserNames(), func(name string) bool { return reserved[name] != "" })
	return len(own) == len(planned) && !slices.ContainsFunc(planned, func(u logins.User) bool {
		return !slices.Contains(own, u.Name) || !slices.Contains(u.Passwords, logins.Own)
	})
}

// admitsUnlisted reports whether a client may get in without the login of one of the file's users.
func (c *Config) admitsUnlisted() bool {
	return c.Auth.Guests || c.Auth.NoAuthUser != "" || c.Auth.Callout != nil || c.MQTT != nil && c.MQTT.Logins.admitsAny() ||
		slices.ContainsFunc(c.clientPorts(), func(p namedPort) bool { return p.NoAuthUser != "" || p.User != "" || p.Token != "" })
}

// clientsWarning is [Config.PlanWarning] for a plan and a file that disagree about who gives the logins.
func (c *Config) clientsWarning() string {
	hasOwnUsers := c.Auth.User != "" || slices.ContainsFunc(c.Auth.Users, func(u User) bool {
		return c.SystemAccount == "" || u.Account != c.SystemAccount
	})
	switch planned := c.Plan.Clients != nil; {
	case planned && !c.Link.Clients && !c.awaitsMove():
		return "the plan has `clients`, which this edge ignores; add `link { clients: true }` to its file and reload, or give it a group without `clients`"
	case !planned && c.Link.Clients && !hasOwnUsers:
		return "no client can log in, because the file has `link { clients: true }` and the plan has no users; give the edge's group `clients` in the fleet file"
	}
	return ""
}
