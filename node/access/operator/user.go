package operator

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"

	"petiole/internal/base/subject"
	"petiole/internal/nats/broker"
)

// ReadUser decodes a user JWT, and returns it with the key of the user's account. It verifies the
// issuer's signature. The account must still check that this issuer may sign its users.
func ReadUser(token string) (u *jwt.UserClaims, account string, err error) {
	if token == "" {
		return nil, "", errors.New("the client has no JWT; users log in with a credentials file")
	}
	if u, err = jwt.DecodeUserClaims(token); err == nil {
		err = valid(u)
	}
	if err == nil && !nkeys.IsValidPublicUserKey(u.Subject) {
		err = fmt.Errorf("it is about %q, which is not the public key of a user", u.Subject)
	}
	if err != nil {
		return nil, "", fmt.Errorf("the user's JWT is not valid: %w", err)
	}
	return u, cmp.Or(u.IssuerAccount, u.Issuer), nil
}

// connectionTypes lists the connection types that JWTs may name.
var connectionTypes = []string{
	jwt.ConnectionTypeStandard, jwt.ConnectionTypeWebsocket, jwt.ConnectionTypeLeafnode, jwt.ConnectionTypeLeafnodeWS,
	jwt.ConnectionTypeMqtt, jwt.ConnectionTypeMqttWS, jwt.ConnectionTypeInProcess,
}

// Admit decides the login of one of the account's users. The client must have signed the nonce with
// the user's key, unless the JWT is a bearer token.
func (a *Account) Admit(l *broker.Login, u *jwt.UserClaims, now time.Time) (*broker.Admission, error) {
	may, err := a.permits(u)
	if err != nil {
		return nil, err
	}
	if !may.BearerToken && !l.Signed(u.Subject) {
		return nil, errors.New("the nonce is not signed by the user's key; take the credentials file that belongs to the JWT")
	}
	return a.Place(l, u, now)
}

// Place is like Admit, but does not require the client to prove that it has the user's key.
func (a *Account) Place(l *broker.Login, u *jwt.UserClaims, now time.Time) (*broker.Admission, error) {
	may, perms, err := a.rights(u, now)
	if err != nil {
		return nil, err
	}
	switch {
	case may.ProxyRequired:
		return nil, errors.New("the user must connect through a trusted proxy, and this server trusts none")
	case !allowsConnType(may.AllowedConnectionTypes, l.ConnType):
		return nil, fmt.Errorf("the user may connect as %s only", strings.Join(may.AllowedConnectionTypes, ", "))
	case now.Before(unixTime(u.NotBefore)):
		return nil, fmt.Errorf("the user's JWT is not valid before %s", unixTime(u.NotBefore).UTC().Format(time.RFC3339))
	case !inNetworks(may.Src, l.IP):
		return nil, fmt.Errorf("the user may not connect from %s, only from %s", cmp.Or(l.IP, "inside the process"), strings.Join(may.Src, ", "))
	}
	expires, ok := inTimeRanges(may.Times, may.Locale, now)
	if !ok {
		return nil, fmt.Errorf("the user may not connect at this time of day: %w", broker.ErrExpired)
	}
	if end := unixTime(u.Expires); !end.IsZero() && (expires.IsZero() || end.Before(expires)) {
		expires = end
	}
	return &broker.Admission{
		User: &broker.User{NKey: u.Subject, Account: a.Key, Permissions: perms}, Expires: expires,
		MaxSubs: limit(may.Subs), MaxPayload: limit(may.Payload),
		Label: u.Name, Tags: u.Tags, Issuer: u.Issuer, JWT: l.JWT, Bearer: u.BearerToken || may.BearerToken,
	}, nil
}

// Permissions returns what the user may do at now, wherever it connects from. It fails if the JWT is no longer valid.
func (a *Account) Permissions(u *jwt.UserClaims, now time.Time) (*broker.Permissions, error) {
	_, perms, err := a.rights(u, now)
	return perms, err
}

// rights makes the checks of a login that do not depend on the connection.
func (a *Account) rights(u *jwt.UserClaims, now time.Time) (*jwt.UserPermissionLimits, *broker.Permissions, error) {
	if err := a.Current(now); err != nil {
		return nil, nil, err
	}
	may, err := a.permits(u)
	switch {
	case err != nil:
		return nil, nil, err
	case may.BearerToken && a.noBearer:
		return nil, nil, fmt.Errorf("account %s permits no bearer tokens", a)
	case a.revoked.IsRevoked(u.Subject, unixTime(u.IssuedAt)):
		return nil, nil, fmt.Errorf("account %s has revoked the user: %w", a, broker.ErrRevoked)
	case u.Expires != 0 && !now.Before(unixTime(u.Expires)):
		return nil, nil, fmt.Errorf("the user's JWT has expired on %s: %w", unixTime(u.Expires).UTC().Format(time.RFC3339), broker.ErrExpired)
	}
	perms, err := permissions(&may.Permissions)
	if perms == nil && err == nil {
		perms, err = a.defaults, a.badDefaults
	}
	if err != nil {
		return nil, nil, fmt.Errorf("the user's permissions: %w", err)
	}
	return may, perms, nil
}

// permits returns the user's permissions and limits. They come from the scope of the signing key,
// if it has one, and otherwise from the user's JWT.
func (a *Account) permits(u *jwt.UserClaims) (*jwt.UserPermissionLimits, error) {
	scope, known := a.signers[u.Issuer]
	switch {
	case !known:
		return nil, fmt.Errorf("the user's JWT is signed by %s, which may not sign users of account %s", u.Issuer, a)
	case scope == nil:
		return &u.UserPermissionLimits, nil
	}
	if err := scope.ValidateScopedSigner(u); err != nil {
		return nil, fmt.Errorf("the user's JWT is signed by %s of account %s, which has a scope: %w", u.Issuer, a, err)
	}
	may := scope.Template
	if err := a.fill(&may.Permissions, u); err != nil {
		return nil, fmt.Errorf("scope of signing key %s of account %s: %w", u.Issuer, a, err)
	}
	return &may, nil
}

// allowsConnType reports whether types permits the connection type. Unknown types are ignored, but
// a list of only unknown types permits nothing.
func allowsConnType(types []string, kind string) bool {
	return len(types) == 0 || slices.ContainsFunc(types, func(t string) bool {
		t = strings.ToUpper(t)
		return t == kind && slices.Contains(connectionTypes, t)
	})
}

// inNetworks reports whether the address is in one of the networks. An empty list permits all.
func inNetworks(networks []string, ip string) bool {
	if len(networks) == 0 {
		return true
	}
	addr, err := netip.ParseAddr(ip)
	return err == nil && slices.ContainsFunc(networks, func(s string) bool {
		p, err := netip.ParsePrefix(s)
		return err == nil && p.Contains(addr.Unmap())
	})
}

// inTimeRanges reports whether now is within one of the daily time ranges, and when that range
// ends. An empty list permits all times, and until is then zero. A range may span midnight.
func inTimeRanges(ranges []jwt.TimeRange, place string, now time.Time) (until time.Time, ok bool) {
	if len(ranges) == 0 {
		return until, true
	}
	if place != "" {
		loc, err := time.LoadLocation(place)
		if err != nil {
			return until, false
		}
		now = now.In(loc)
	}
	for _, r := range ranges {
		start, err1 := time.Parse(time.TimeOnly, r.Start)
		end, err2 := time.Parse(time.TimeOnly, r.End)
		if err1 != nil || err2 != nil {
			return time.Time{}, false
		}
		for day := -1; day <= 0; day++ { // also try the range that began yesterday, which may span midnight
			on := func(t time.Time, more int) time.Time {
				return time.Date(now.Year(), now.Month(), now.Day()+day+more, t.Hour(), t.Minute(), t.Second(), 0, now.Location())
			}
			from, to := on(start, 0), on(end, 0)
			if end.Before(start) {
				to = on(end, 1)
			}
			if !now.Before(from) && now.Before(to) && to.After(until) {
				until, ok = to, true
			}
		}
	}
	return until, ok
}

// permissions converts the permissions of a JWT, and returns nil if there are none. It fails
// closed: a malformed entry allows nothing in an allow list, and is an error in a deny list.
func permissions(p *jwt.Permissions) (*broker.Permissions, error) {
	if p.Pub.Empty() && p.Sub.Empty() && p.Resp == nil {
		return nil, nil
	}
	pub, err := subjectPermission(p.Pub, subject.Valid[string])
	if err != nil {
		return nil, err
	}
	sub, err := subjectPermission(p.Sub, validSubscription)
	if err != nil {
		return nil, err
	}
	to := &broker.Permissions{Publish: pub, Subscribe: sub}
	if p.Resp != nil {
		to.Responses = &broker.ResponsePermission{Max: p.Resp.MaxMsgs, Expires: p.Resp.Expires}
	}
	return to, nil
}

func subjectPermission(p jwt.Permission, valid func(string) bool) (s broker.SubjectPermission, err error) {
	for _, entry := range p.Allow {
		if valid(entry) {
			s.Allow = append(s.Allow, entry)
		}
	}
	for _, entry := range p.Deny {
		if !valid(entry) {
			return s, fmt.Errorf("the denied subject %q is malformed; correct it and sign the JWT again", entry)
		}
		s.Deny = append(s.Deny, entry)
	}
	if len(p.Allow) > 0 && len(s.Allow) == 0 {
		s.Deny = append(s.Deny, ">")
	}
	return s, nil
}

// validSubscription reports whether entry is a subject, or a subject and a queue group.
func validSubscription(entry string) bool {
	subj, queue, grouped := strings.Cut(entry, " ")
	return subject.Valid(subj) && (!grouped || len(strings.Fields(queue)) == 1)
}
