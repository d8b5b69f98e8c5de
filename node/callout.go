package node

import (
	"context"

	"petiole/internal/config"
	"petiole/internal/nats/broker"
	"petiole/node/access/caller"
)

// admit returns the function that authenticates clients in operator mode or by auth callout. It
// returns nil if the broker should use the configured users.
func (n *Node) admit(c *config.Config) func(context.Context, *broker.Login) (*broker.Admission, error) {
	if n.operator != nil {
		return n.operator.Admit
	}
	o := c.Auth.Callout
	if o == nil {
		return nil
	}
	places := map[string]*broker.Permissions{broker.GlobalAccount: nil}
	for _, a := range c.Accounts {
		places[a.Name] = permissions(a.Permissions)
	}
	service := &caller.Configured{
		Caller: &n.callouts, Issuer: o.Issuer, XKey: o.XKey, In: o.Account, Users: o.Users, Delegated: o.Accounts, Accounts: places,
	}
	return service.Admit
}
