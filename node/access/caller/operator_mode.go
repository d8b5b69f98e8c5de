package caller

import (
	"context"
	"fmt"
	"time"

	"github.com/nats-io/jwt/v2"

	"petiole/internal/nats/access/callout"
	"petiole/internal/nats/broker"
	"petiole/node/access/operator"
)

// OperatorMode decides the logins of an operator's accounts that use an authorization service.
type OperatorMode struct {
	Caller *Caller
	// Account returns an account by its key.
	Account func(ctx context.Context, key string) (*operator.Account, error)
}

// Admit decides the login of a client that presents the user JWT u, which belongs to the account a.
// The authorization service is asked only if that JWT is valid for the client. Events about refused
// logins are published in that account.
func (o *OperatorMode) Admit(ctx context.Context, l *broker.Login, a *operator.Account, u *jwt.UserClaims) (*broker.Admission, error) {
	adm, err := a.Admit(l, u, time.Now())
	switch {
	case err != nil:
		return refused(a.Key), err
	case a.Callout.AuthUsers.Contains(u.Subject):
		return denyAuthSubject(adm, a.Key), nil
	}
	return o.Caller.decide(ctx, &loginQuery{
		login: l, in: a.Key,
		service: callout.Service{Issuer: a.Key, XKey: a.Callout.XKey, Operator: true, SigningKeys: a.Signers(), Accounts: a.Callout.AllowedAccounts},
		account: func(u *jwt.UserClaims) (*operator.Account, error) {
			to, err := o.Account(ctx, callout.AccountOf(u))
			if err != nil {
				return nil, fmt.Errorf("the authorization service places the user into an account that cannot be loaded: %w", err)
			}
			return to, nil
		},
	})
}
