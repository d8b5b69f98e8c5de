package manager

import (
	"cmp"
	"time"

	"github.com/nats-io/jwt/v2"

	"petiole/internal/nats/broker"
)

// Recheck judges the JWTs of an earlier login, whose client is not connected. The last one describes the user.
// It returns nil if one is no longer valid. known is false if an account is not loaded. Recheck does not block.
func (r *Registry) Recheck(claims []*jwt.UserClaims) (user *broker.User, known bool) {
	known = len(claims) > 0
	for _, u := range claims {
		a := r.peek(cmp.Or(u.IssuerAccount, u.Issuer))
		if a == nil {
			known = false
			continue
		}
		perms, err := a.Permissions(u, time.Now())
		if err != nil {
			return nil, true
		}
		user = &broker.User{NKey: u.Subject, Account: a.Key, Permissions: perms}
	}
	return user, known
}

// CallsOut reports whether a loaded account has an authorization service, which may place its users in other accounts.
func (r *Registry) CallsOut(key string) bool {
	a := r.peek(key)
	return a != nil && a.Callout.IsEnabled()
}
