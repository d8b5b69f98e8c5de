package broker

import (
	"cmp"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"slices"
	"strings"

	"github.com/nats-io/nkeys"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/secret"
)

// Guest is the name of the anonymous user of [Options.Guests].
const Guest = "$guest"

// auth holds the configured credentials.
type auth struct {
	users  map[string]*User // by name
	nkeys  map[string]*User // by public key
	token  string
	noAuth *User
	guests bool // Options.Guests is on, so the field noAuth holds an anonymous user that no login or certificate can name
	// mapUsers is set if client certificates select the user.
	mapUsers bool
	dns      map[*User]dn // the parsed name of each user whose name is an X.509 distinguished name
	asks     bool         // Options.Admit decides logins
	// noAnonymous refuses all clients if no credentials are configured.
	noAnonymous bool
	mqtt        *MQTTLogins // nil unless the clients speak MQTT
	second      *auth       // if not nil, its logins are valid too
	// matched spares repeated logins their slow hashes. A reload starts with an empty one.
	matched *secret.Cache
}

func newAuth(o *Options) (*auth, error) {
	a := &auth{users: make(map[string]*User), nkeys: make(map[string]*User), dns: make(map[*User]dn), token: o.AuthToken, asks: o.Admit != nil}
	a.matched = secret.NewCache()
	a.noAnonymous = o.RequireLogin
	if err := secret.Check(o.AuthToken); err != nil {
		return nil, fmt.Errorf("token: %w", err)
	}
	for i := range o.Users {
		u := &o.Users[i]
		name := secret.Mask(u.Name + u.NKey)
		if err := u.Permissions.check(); err != nil {
			return nil, fmt.Errorf("user %q: %w", name, err)
		}
		if err := secret.Check(u.Password); err != nil {
			return nil, fmt.Errorf("password of user %q: %w", name, err)
		}
		by, key := a.users, u.Name
		if u.NKey != "" {
			if !nkeys.IsValidPublicUserKey(u.NKey) {
				return nil, fmt.Errorf("user with nkey %q: not a public user nkey; it starts with U and is shown by \"nk -pubout\"", name)
			}
			by, key = a.nkeys, u.NKey
		}
		if key == "" {
			return nil, fmt.Errorf("user number %d has neither a name nor an nkey", i+1)
		}
		if by[key] != nil {
			return nil, fmt.Errorf("user %q is defined twice", name)
		}
		by[key] = u
		if name, ok := parseDN(u.Name); ok {
			a.dns[u] = name
		}
	}
	a.mapUsers = o.TLS != nil && o.TLSOptions.MapUsers
	if o.NoAuthUser != "" {
		a.noAuth = a.users[o.NoAuthUser]
		if a.noAuth == nil {
			a.noAuth = a.nkeys[o.NoAuthUser]
		}
		if a.noAuth == nil {
			return nil, fmt.Errorf("no_auth_user %q is not one of the users", secret.Mask(o.NoAuthUser))
		}
	}
	if o.Guests {
		a.noAuth, a.guests = &User{Name: Guest}, true
	}
	return a, nil
}

func (p *Permissions) check() error {
	if p == nil {
		return nil
	}
	for _, l := range [][]string{p.Publish.Allow, p.Publish.Deny} {
		for _, s := range l {
			if !subject.Valid(s) {
				return fmt.Errorf("permission to publish to %q: %w", s, subject.ErrInvalid)
			}
		}
	}
	for _, l := range [][]string{p.Subscribe.Allow, p.Subscribe.Deny} {
		for _, s := range l {
			subj, _, _ := strings.Cut(s, " ")
			if !subject.Valid(subj) {
				return fmt.Errorf("permission to subscribe to %q: %w", s, subject.ErrInvalid)
			}
		}
	}
	return nil
}

// required reports whether INFO sets auth_required. With a no_auth_user, INFO does not set it. Even
// then, a client that sends CONNECT must send it before any other operation.
func (a *auth) required() bool {
	return a.token != "" || a.guests || a.on() && a.noAuth == nil
}

// on reports whether the server checks credentials at all.
func (a *auth) on() bool {
	return a.asks || a.noAnonymous || a.token != "" || len(a.users)+len(a.nkeys) > 0
}

// signs reports whether clients may log in by signing a nonce, so that INFO must contain one.
func (a *auth) signs() bool { return a.asks || len(a.nkeys) > 0 }

// identity holds the credentials that a client presents.
type identity struct {
	arg    *connectArg // the argument of the client's CONNECT
	nonce  string      // the nonce that the server sent in INFO
	cert   *x509.Certificate
	kind   string // the connection type, such as ConnStandard
	proved proof
	// compareSlow compares a secret of the client with a slow hash, when its turn comes. If it is nil, there is no queue.
	compareSlow func(hash, got string) bool
	// password is the name of the one of [User.Passwords] that has admitted the client.
	password string
}

// proof is a client's successful comparison with a configured secret. It spares a reload the hashes of all clients.
type proof struct{ secret, got string }

// knows reports whether got, the password or token that the client sent, matches the configured secret.
func (a *auth) knows(id *identity, configured, got string) bool {
	if !a.remembers(id, configured, got) && !a.compare(id, configured, got) {
		return false
	}
	id.proved = proof{configured, got}
	return true
}

// remembers reports whether an earlier comparison has shown that got matches the configured secret.
func (a *auth) remembers(id *identity, configured, got string) bool {
	return configured != "" && id.proved == proof{configured, got} || a.matched.Has(configured, got)
}

func (a *auth) compare(id *identity, configured, got string) bool {
	if !secret.IsSlow(configured) {
		return matches(configured, got)
	}
	compare := matches
	if id.compareSlow != nil {
		compare = id.compareSlow
	}
	if !compare(configured, got) {
		return false
	}
	a.matched.Add(configured, got)
	return true
}

// lists reports whether a user of that name or nkey is configured.
func (a *auth) lists(user string) bool {
	inPasswordFile := a.mqtt != nil && a.mqtt.Passwords[user] != ""
	inSecond := a.second != nil && a.second.lists(user)
	return a.users[user] != nil || a.nkeys[user] != nil || inPasswordFile || inSecond
}

// ListsUser reports whether any port has a user of that name or nkey in its configuration.
func (s *Server) ListsUser(name string) bool {
	for _, l := range s.set.Load().listeners {
		if l.auth.lists(name) {
			return true
		}
	}
	return false
}

// claimedName returns what the log may show of the name that a client has sent, but not proved. Without logins,
// that name is only a label.
func (c *client) claimedName(name string) string {
	isLabel := !c.listener(c.srv.set.Load()).auth.on()
	return secret.Claimed(name, isLabel || c.srv.ListsUser(name))
}

// has reports whether there is a user of that name or nkey.
func (a *auth) has(user string) bool {
	return user == "" || a.users[user] != nil || a.nkeys[user] != nil || a.mqtt.Admits(user, len(a.users)+len(a.nkeys) > 0)
}

// claimed returns the user that the client claims to be, without checking any secret. It returns
// nil and true if the client names no user, so only a token can admit it. The order of precedence
// is that of nats-server.
func (a *auth) claimed(id *identity) (u *User, ok bool) {
	arg := id.arg
	silent := arg.User == "" && arg.Pass == "" && arg.Token == ""
	switch {
	case arg.NKey != "" && len(a.nkeys) > 0:
		u = a.nkeys[arg.NKey]
	case silent && arg.NKey == "" && a.noAuth != nil && a.noAuth.NKey != "":
		u = a.noAuth
	case silent && a.guests && !a.mapUsers:
		u = a.noAuth
	case len(a.users) == 0:
		return nil, true
	case a.mapUsers:
		u = a.byCert(id)
	case silent && a.noAuth != nil && a.noAuth.NKey == "":
		u = a.noAuth
	case arg.User != "":
		u = a.users[arg.User]
	default:
		return nil, true
	}
	return u, u != nil
}

// listed checks a client's credentials against the configured users; see [Login.Listed].
func (a *auth) listed(id *identity) (*Admission, error) {
	u, ok := a.check(id)
	switch {
	case ok:
		return &Admission{User: u}, nil
	case a.second != nil:
		return a.second.listed(id)
	case u != nil:
		return &Admission{User: u}, ErrNotAuthorized
	}
	return nil, ErrNotAuthorized
}

// check reports whether the credentials are valid, and returns the user that they name. The user is
// nil for a token login and if no login is required.
func (a *auth) check(id *identity) (*User, bool) {
	if a.token == "" && len(a.users)+len(a.nkeys) == 0 {
		return nil, !a.on()
	}
	arg := id.arg
	u, ok := a.claimed(id)
	switch {
	case !ok:
		return nil, false
	case u == nil:
		return nil, a.token != "" && a.knows(id, a.token, arg.Token)
	case !u.permits(id.kind):
		return u, false
	case u == a.noAuth && (u.NKey != "" || arg.User == "" && !a.mapUsers):
		return u, true
	case u.NKey != "":
		return u, signedBy(arg.NKey, arg.Sig, id.nonce, id.kind)
	case len(u.Passwords) > 0:
		return u, a.knowsOne(id, u.Passwords)
	case u.Password == "" && !a.mapUsers && u != a.noAuth:
		return u, false // a user without a password can log in only by certificate
	case u.Password == "" && arg.Pass == "":
		return u, true
	}
	return u, a.knows(id, u.Password, arg.Pass)
}

// knowsOne reports whether the client has one of the passwords, and notes which. It tries the cheap ones first.
func (a *auth) knowsOne(id *identity, passwords []Password) bool {
	for _, slowPass := range [...]bool{false, true} {
		for _, p := range passwords {
			slow := secret.IsSlow(p.Secret) && !a.remembers(id, p.Secret, id.arg.Pass)
			if slow == slowPass && a.knowsPassword(id, p) {
				id.password = p.Name
				return true
			}
		}
	}
	return false
}

func (a *auth) knowsPassword(id *identity, p Password) bool {
	if p.Secret == "" { // the certificate is the login
		return id.arg.Pass == "" && a.mapUsers
	}
	return a.knows(id, p.Secret, id.arg.Pass)
}

// account returns the name of the user's account. A nil user is in the global account.
func (u *User) account() string {
	if u == nil {
		return GlobalAccount
	}
	return cmp.Or(u.Account, GlobalAccount)
}

// permits reports whether the user may use this connection type.
func (u *User) permits(kind string) bool {
	return len(u.ConnTypes) == 0 || slices.Contains(u.ConnTypes, kind)
}

// MayUseMQTT reports whether the user's connection types include MQTT, over TCP or WebSocket.
func (u *User) MayUseMQTT() bool { return u.permits(ConnMQTT) || u.permits(ConnMQTTWS) }

// signedBy reports whether signature, in base64, is a valid signature of the nonce by the public
// nkey. The signature of an ML-DSA key also says whether the connection type is that of a leaf node.
func signedBy(key, signature, nonce, connType string) bool {
	if nonce == "" {
		return false // without a nonce, any signature of the empty string could be replayed
	}
	sig, err := base64.RawURLEncoding.DecodeString(signature)
	if err != nil {
		if sig, err = base64.StdEncoding.DecodeString(signature); err != nil {
			return false
		}
	}
	pub, err := nkeys.FromPublicKey(key)
	switch {
	case err != nil:
		return false
	case !pub.Algorithm().IsPostQuantum():
		return pub.Verify([]byte(nonce), sig) == nil
	case connType == ConnEdge || connType == ConnLeafWS:
		return pub.VerifyWithContext([]byte(nonce), sig, nkeys.ContextLeafAuthNonceV1) == nil
	}
	return pub.VerifyWithContext([]byte(nonce), sig, nkeys.ContextClientAuthNonceV1) == nil
}

// byCert returns the user that the client's certificate names. Like nats-server, it tries e-mail
// addresses, DNS names, URIs and the subject, in this order.
func (a *auth) byCert(id *identity) *User {
	if id.cert == nil {
		return nil
	}
	named := func(name string) *User {
		if u := a.users[name]; name != "" && u != nil && u.permits(id.kind) {
			return u
		}
		return nil
	}
	names := slices.Concat(id.cert.EmailAddresses, id.cert.DNSNames)
	for _, u := range id.cert.URIs {
		names = append(names, u.String())
	}
	for _, name := range names {
		if u := named(name); u != nil {
			return u
		}
	}
	if subj, ok := dnOf(id.cert.RawSubject); ok {
		for _, same := range []func(dn, dn) bool{dn.equal, dn.sameParts} {
			for u, name := range a.dns {
				if u.permits(id.kind) && same(name, subj) {
					return u
				}
			}
		}
	}
	return named(id.cert.Subject.ToRDNSequence().String())
}

// matches is [secret.Matches]. A test replaces it to count comparisons.
var matches = secret.Matches
