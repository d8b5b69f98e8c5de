package config

import (
	"cmp"
	"fmt"
	"slices"

	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
)

// PlanWarning says, with the remedy, why the hub's plan cannot serve the edge's clients. Otherwise it returns "".
func (c *Config) PlanWarning() string {
	if c.Plan == nil {
		return ""
	}
	return cmp.Or(c.clientsWarning(), c.accountWarning())
}

// accountWarning is [Config.PlanWarning] for a plan that runs in an account which no client can reach.
func (c *Config) accountWarning() string {
	account := cmp.Or(c.Link.Account, accounts.Global)
	if c.Reachable(account) {
		return ""
	}
	entries := *c.Plan
	entries.Budget, entries.Linger = plan.Budget{}, "" // these apply to all accounts
	if len(entries.Lines()) == 0 {
		return ""
	}
	example := "NAME"
	if i := slices.IndexFunc(c.Auth.Users, func(u User) bool { return u.Account != c.SystemAccount }); i >= 0 {
		example = cmp.Or(c.Auth.Users[i].Account, accounts.Global)
	}
	return fmt.Sprintf("the hub's plan runs in the account %s, which has no users, so it carries nothing; add `link { account: %s }` to the edge's configuration; "+
		"to keep a backlog and the imports, first stop the edge and run `edge storage move '%[1]s' %[2]s`", account, example)
}

// Reachable reports whether a client may be in the account, or exchange messages with it.
func (c *Config) Reachable(account string) bool {
	global := account == accounts.Global
	switch {
	case c.Operator != nil:
		return !global
	case c.Link.Clients && account == cmp.Or(c.Link.Account, accounts.Global):
		return true
	case c.Auth.Callout != nil, global && (len(c.Auth.Users) == 0 || c.Auth.Guests):
		return true
	case c.MQTT != nil && c.MQTT.Logins.admitsAny() && cmp.Or(c.MQTT.Logins.Account, accounts.Global) == account:
		return true
	}
	return c.reachableByUser(account) ||
		slices.ContainsFunc(c.Accounts, func(a Account) bool { return a.Name == account && len(a.Imports)+len(a.Exports) > 0 }) ||
		slices.ContainsFunc(c.LeafNodes.Remotes, func(r LeafRemote) bool { return cmp.Or(r.Account, accounts.Global) == account }) ||
		c.LeafNodes.Port != 0 && c.LeafNodes.Account == account
}

func (c *Config) reachableByUser(account string) bool {
	return slices.ContainsFunc(c.Auth.Users, func(u User) bool { return cmp.Or(u.Account, accounts.Global) == account })
}
