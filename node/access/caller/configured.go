package caller

import (
	"context"
	"fmt"
	"slices"

	"github.com/nats-io/jwt/v2"

	"petiole/internal/nats/access/callout"
	"petiole/internal/nats/broker"
	"petiole/node/access/operator"
)

// Configured decides logins by the auth_callout block, for accounts from the configuration file.
type Configured struct {
	Caller *Caller
	Issuer string   // the public account key that signs responses
	XKey   string   // the service's public encryption key; if it is empty, requests are not encrypted
	In     string   // the service's account
	Users  []string // names or nkeys of the service's own users, which bypass the callout
	// Delegated lists the accounts whose configured users go through the callout; empty means all.
	// Users of the global account always do.
	Delegated []string
	// Accounts holds the accounts that users may be put into, with their default permissions.
	Accounts map[string]*broker.Permissions
}

// Admit decides a login, and is meant for the field Admit of [broker.Options]. Events about refused
// logins are published in the authorization service's account.
func (o *Configured) Admit(ctx context.Context, l *broker.Login) (*broker.Admission, error) {
	listed, err := l.Listed()
	var user *broker.User
	if listed != nil {
		user = listed.User
	}
	if user != nil && (o.own(user) || err == nil && !o.delegates(user)) {
		if err != nil {
			return refused(o.In), err
		}
		return denyAuthSubject(listed, o.In), nil
	}
	if err != nil {
		user = nil
	}
	return o.Caller.decide(ctx, &loginQuery{
		login: l, user: user, in: o.In, service: callout.Service{Issuer: o.Issuer, XKey: o.XKey}, account: o.account,
	})
}

// own reports whether u is one of the service's own users.
func (o *Configured) own(u *broker.User) bool {
	return u.Name != "" && slices.Contains(o.Users, u.Name) || u.NKey != "" && slices.Contains(o.Users, u.NKey)
}

// delegates reports whether the authorization service decides the login of u, a user from the
// configuration file.
func (o *Configured) delegates(u *broker.User) bool {
	return u.Account == "" || u.Account == broker.GlobalAccount || len(o.Delegated) == 0 || slices.Contains(o.Delegated, u.Account)
}

// account returns the configured account that the Audience field of the user's JWT names.
func (o *Configured) account(u *jwt.UserClaims) (*operator.Account, error) {
	defaults, ok := o.Accounts[u.Audience]
	if !ok {
		return nil, fmt.Errorf("the authorization service places the user into account %q, which does not exist; the user's audience must name a configured account, or $G", u.Audience)
	}
	return operator.Configured(u.Audience, o.Issuer, defaults), nil
}
