package caller

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/nats-io/jwt/v2"

	"petiole/internal/nats/access/callout"
	"petiole/internal/nats/broker"
	"petiole/node/access/operator"
)

// grant is a service's decision to admit a client.
type grant struct {
	user      *jwt.UserClaims
	called    string // the client's name if the service assigns none
	presented string // the client's own JWT, if it has one
}

// Granted returns the user that a service has admitted, and the JWT that the client has presented. user is nil if
// no service has decided the login.
func Granted(adm *broker.Admission) (user *jwt.UserClaims, presented string) {
	if said, ok := adm.Source.(*grant); ok {
		return said.user, said.presented
	}
	return nil, adm.JWT
}

// loginQuery is a login that a service must decide.
type loginQuery struct {
	login   *broker.Login
	user    *broker.User // the configured user that the client matches, or nil
	in      string       // the service's account
	service callout.Service
	// account returns the account that the service puts the user into.
	account func(*jwt.UserClaims) (*operator.Account, error)
}

// decide returns the result of the client's login, as the authorization service decides it. If the
// service's response is invalid, the login is refused. The service can learn why from the event
// about that refusal, which is published in its account.
func (c *Caller) decide(ctx context.Context, q *loginQuery) (*broker.Admission, error) {
	if before := q.login.Admitted; before != nil {
		// A connected client is checked again. The earlier decision holds as long as the service is
		// still allowed to make it.
		if said, ok := before.Source.(*grant); ok && q.service.Accepts(said.user) == nil {
			if adm, err := q.place(said); err == nil {
				return adm, nil
			}
		}
	}
	as := Describe(q.login, q.user)
	u, err := c.Ask(ctx, q.login, as, q.in, q.service)
	if err == nil {
		var adm *broker.Admission
		if adm, err = q.place(&grant{u, as.Client.User, q.login.JWT}); err == nil {
			return adm, nil
		}
	}
	return refused(q.in), err
}

// refused returns the Admission to return together with the error of a failed login. It only names
// the account in which the event about the failure is published.
func refused(account string) *broker.Admission {
	return &broker.Admission{User: &broker.User{Account: account}}
}

// place converts the authorization service's decision into the broker.Admission for the client.
func (q *loginQuery) place(said *grant) (*broker.Admission, error) {
	a, err := q.account(said.user)
	if err != nil {
		return nil, err
	}
	adm, err := a.Place(q.login, said.user, time.Now())
	if err != nil {
		return nil, err
	}
	// Do not show the user's JWT and its labels in monitoring. The user's key was generated for
	// this one login, so it identifies nothing.
	adm.Source, adm.JWT, adm.Label, adm.Tags = said, "", "", nil
	adm.User.Name, adm.User.NKey = cmp.Or(said.user.Name, said.called), ""
	adm.Nameless = adm.User.Name == tokenName
	// A service that builds the user JWT by hand may leave its limits at zero, which would allow
	// nothing. So such limits are ignored below.
	if said.user.IssuerAccount == "" {
		adm.Issuer = adm.User.Account
	}
	adm.MaxSubs, adm.MaxPayload = max(adm.MaxSubs, 0), max(adm.MaxPayload, 0)
	return denyAuthSubject(adm, q.in), nil
}

// denyAuthSubject restricts the permissions of a user who is in the authorization service's
// account. No such user may publish authorization requests. Only the service's own users may
// subscribe to them, because the requests carry credentials.
func denyAuthSubject(adm *broker.Admission, in string) *broker.Admission {
	if adm.User == nil || cmp.Or(adm.User.Account, broker.GlobalAccount) != in {
		return adm
	}
	safe, user, may := *adm, *adm.User, broker.Permissions{}
	if user.Permissions != nil {
		may = *user.Permissions
	}
	deny := func(to *broker.SubjectPermission) { to.Deny = append(slices.Clip(to.Deny), callout.Subject) }
	deny(&may.Publish)
	if adm.Source != nil {
		deny(&may.Subscribe)
	}
	user.Permissions, safe.User = &may, &user
	return &safe
}
