package auth

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"

	"github.com/nats-io/nkeys"

	"petiole/internal/base/health"
	"petiole/internal/fleet/plan"
	secrets "petiole/internal/nats/access/secret"
	"petiole/sync/frame"
	"petiole/sync/internal/display"
)

// User may connect with a password.
type User struct {
	Name string
	// Password in the clear, or its bcrypt hash ("$2a$…").
	Password string
	// Account is the hub account that this user's edges write to; empty: the global account.
	Account string
	// Streams lists the hub streams that they may write; "*" matches any run of characters. Empty:
	// none.
	Streams []string
}

// NKey may connect by proving that it owns a key: the device key of an edge,
// or the key in its credentials.
type NKey struct {
	Public  string // "U…"
	Account string // as in User
	Streams []string
}

// JWTLogin is the login of an edge with a credentials file: a user's JWT, and proof that the edge
// has the user's key. The proof is valid only for this connection.
type JWTLogin struct {
	JWT       string
	Key       string // the user's public key, verified
	Nonce     string // the signed bytes
	Signature string // Key's signature of Nonce, in base64
	Addr      string // the edge's address

	// Decision belongs to the function that authorizes the login, and lasts from one call to the next.
	Decision any
}

// Hello is what an edge says about itself when it logs in with its device key.
type Hello struct {
	Key, Name     string // only the key is verified
	Addr, Version string
	TakesPlans    bool // then Name is the one under which the edge has joined
	Site          bool // see [Identity.Site]
}

// Devices is a hub's registry of invited edges.
type Devices interface {
	// Find returns the invited edge with that device key, or nil if the key is unknown. An error
	// means that the edge may no longer connect, and is sent to the edge. The error
	// [frame.ErrIsolated] says that this node is cut off from its cluster, so other nodes may know
	// the key.
	Find(edge string) (*Invited, error)
	// Admit is Find for a new link. It also refuses a name that is not the key's, and remembers a refusal.
	Admit(Hello) (*Invited, error)
	// Join redeems the invitation with that secret for the edge, and returns the response for the
	// edge. The registration is durable when Join returns.
	Join(edge, secret string, site bool) (welcome []byte, err error)
}

// ErrNoOperator is sent to an edge that presents a JWT to a hub without an operator.
var ErrNoOperator error = &frame.Error{
	Code: frame.CodeAuth, Text: "this hub has no operator, and takes no credentials file: set `user` and `password` of the link instead, or `nkey_seed_file`",
}

// OldHub is the error text with which a hub refuses a kind of login that it does not know. The edge
// appends OldHubRemedy to it.
const (
	OldHub       = "this hub does not know this kind of credentials"
	OldHubRemedy = "; update the hub, or set `user` and `password` of the link instead, or `nkey_seed_file`"
)

// Verifier checks hellos against a hub's users and nkeys.
type Verifier struct {
	// Rights returns the rights of an edge that was not invited, or nil for none. If the function
	// itself is nil, such edges may only export. Set it before the Verifier is first used.
	Rights func(*Identity) *plan.Rights

	users   map[string]User
	nkeys   map[string]NKey
	devices Devices                                          // nil: invitations are refused
	login   func(context.Context, *JWTLogin) (*Grant, error) // nil: JWTs are refused

	matched *secrets.Cache // bcrypt takes a tenth of a second by design, and would delay a mass reconnect
}

// NewVerifier checks a hub's users and nkeys. devices and login may be nil.
func NewVerifier(users []User, keys []NKey, devices Devices, login func(context.Context, *JWTLogin) (*Grant, error)) (*Verifier, error) {
	v := &Verifier{users: map[string]User{}, nkeys: map[string]NKey{}, devices: devices, login: login, matched: secrets.NewCache()}
	for _, u := range users {
		if u.Name == "" || u.Password == "" {
			return nil, fmt.Errorf("link user %q: name and password must not be empty", u.Name)
		}
		if _, dup := v.users[u.Name]; dup {
			return nil, fmt.Errorf("link user %q is listed twice", u.Name)
		}
		v.users[u.Name] = u
	}
	for _, k := range keys {
		if !nkeys.IsValidPublicUserKey(k.Public) {
			return nil, fmt.Errorf("link nkey %q is not a public user nkey (U…)", k.Public)
		}
		v.nkeys[k.Public] = k
	}
	return v, nil
}

// Empty reports whether no edge can log in.
func (v *Verifier) Empty() bool {
	return len(v.users) == 0 && len(v.nkeys) == 0 && v.login == nil && v.devices == nil
}

// Texts of refusals. They do not reveal which part of the login was wrong. The hub's log does.
const (
	refusedPassword = "the hub does not accept this user and password: check user and password of the link, and the users of the hub"
	refusedNKey     = "the hub does not accept this nkey: add its public key to the hub's nkeys"
)

// Verify checks a hello and returns the edge's identity. A refusal may also come with an identity,
// if the device key was verified. The last result is the reason for the hub's log.
func (v *Verifier) Verify(h *frame.Hello, exporter []byte, addr string) (*Identity, *frame.Error, string) {
	var id *Identity
	refuse := func(text, why string) (*Identity, *frame.Error, string) {
		return id, &frame.Error{Code: frame.CodeAuth, Text: text}, why
	}
	in := frame.SigningInput(exporter, h.Signed)
	if !nkeys.IsValidPublicUserKey(h.EdgeID) || !signed(h.EdgeID, in, h.DeviceSig) {
		return refuse("the device key's proof does not hold", "device key proof does not hold")
	}
	id = &Identity{EdgeID: h.EdgeID, Name: h.Name, Addr: addr, Site: h.Features&frame.FeatureSite != 0}
	switch h.Auth {
	case frame.AuthPassword:
		u, ok := v.users[h.User]
		if !v.password(u.Password, h.Password) || !ok {
			if !ok {
				return refuse(refusedPassword, "unknown user") // the name may be a password
			}
			return refuse(refusedPassword, fmt.Sprintf("wrong password of user %q", h.User))
		}
		id.User, id.Account, id.Streams = u.Name, u.Account, u.Streams
	case frame.AuthNKey:
		k, ok := v.nkeys[h.NKey]
		if !ok || !signed(h.NKey, in, h.NKeySig) {
			return refuse(refusedNKey+": "+h.NKey, fmt.Sprintf("unknown or unproven nkey %q", h.NKey))
		}
		id.User, id.Account, id.Streams = k.Public, k.Account, k.Streams
	case frame.AuthJWT: // Authorize validates the JWT and finds its account
		if !signed(h.NKey, in, h.NKeySig) {
			return refuse("the proof that this edge has the user's key does not hold", fmt.Sprintf("unproven nkey %q", h.NKey))
		}
		id.User, id.jwt = h.NKey, &JWTLogin{JWT: h.JWT, Key: h.NKey, Nonce: string(in), Signature: base64.RawURLEncoding.EncodeToString(h.NKeySig), Addr: addr}
	case frame.AuthDevice:
		if g, err := v.admit(h, addr); err != nil { // a revocation overrides the configured nkeys
			fe := frame.ErrorOf(err, frame.CodeAuth)
			if fe.Revoked { // the hub lists a revoked device that still dials
				return id, fe, fe.Text
			}
			return nil, fe, fe.Text
		} else if g != nil {
			id.applyGrant(g)
			break
		}
		k, ok := v.nkeys[h.EdgeID]
		if !ok {
			return refuse("the hub does not know this edge: have it invited there with `hub invite` (anew, if the hub was restored from a backup), and use that here with `"+health.Program(id.Site)+" join`; or set user and password of the link, or add the edge's device key to the hub's nkeys: "+h.EdgeID,
				"the hub does not know its device key, as after a restore from an older backup; invite it with `hub invite`, or with `hub edges replace` if the hub lists its name, and run the printed command at the edge")
		}
		id.User, id.Account, id.Streams = k.Public, k.Account, k.Streams
	case frame.AuthInvite:
		if err := v.join(id, h.Password); err != nil {
			fe := frame.ErrorOf(err, frame.CodeInternal)
			return nil, fe, fe.Text
		}
	default:
		return refuse(OldHub, fmt.Sprintf("auth kind %d", h.Auth))
	}
	return id, nil, ""
}

func signed(public string, in, sig []byte) bool {
	kp, err := nkeys.FromPublicKey(public)
	return err == nil && kp.Verify(in, sig) == nil
}

// absent replaces the password of an unknown user, so that the check takes the same time.
const absent = "\x00no such user"

// password reports whether got is the user's password. It caches matches of hashes.
func (v *Verifier) password(want, got string) bool {
	if !secrets.IsHash(want) {
		return secrets.Matches(cmp.Or(want, absent), got)
	}
	if v.matched.Has(want, got) {
		return true
	}
	if !secrets.Matches(want, got) {
		return false
	}
	v.matched.Add(want, got)
	return true
}

// Authorize sets or refreshes an edge's grant and rights. Calls for one edge must not overlap.
func (v *Verifier) Authorize(ctx context.Context, id *Identity) error {
	if err := v.refreshGrant(ctx, id); err != nil {
		return err
	}
	switch {
	case id.invited:
		id.setRights(id.Grant().Rights)
	case v.Rights != nil:
		id.setRights(v.Rights(id))
	}
	return nil
}

// refreshGrant sets or refreshes the grant of an edge with a JWT or an invitation.
func (v *Verifier) refreshGrant(ctx context.Context, id *Identity) error {
	if id.invited {
		return v.recheck(id)
	}
	if id.jwt == nil {
		return nil
	}
	if v.login == nil {
		return ErrNoOperator
	}
	g, err := v.login(ctx, id.jwt)
	if err != nil {
		return err
	}
	if id.grant.Load() == nil { // first call: no other goroutine has id yet
		id.User, id.Account = g.User, g.Account
	} else if id.Account != g.Account {
		return fmt.Errorf("user %s belongs to another account now", g.User)
	}
	id.grant.Store(g)
	return nil
}

func (v *Verifier) invited(edge string) (*Grant, error) {
	if v.devices == nil {
		return nil, nil
	}
	i, err := v.devices.Find(edge)
	return v.grantOf(edge, i, err)
}

// admit is invited for a hello.
func (v *Verifier) admit(h *frame.Hello, addr string) (*Grant, error) {
	if v.devices == nil {
		return nil, nil
	}
	i, err := v.devices.Admit(Hello{
		Key: h.EdgeID, Name: h.Name, Addr: addr, Version: display.Printable(h.Software), TakesPlans: h.Features&frame.FeaturePlan != 0,
		Site: h.Features&frame.FeatureSite != 0,
	})
	return v.grantOf(h.EdgeID, i, err)
}

// grantOf converts the registry's answer.
func (v *Verifier) grantOf(edge string, i *Invited, err error) (*Grant, error) {
	if errors.Is(err, frame.ErrIsolated) {
		if _, listed := v.nkeys[edge]; listed {
			return nil, nil
		}
		return nil, frame.ErrorOf(err, frame.CodeBusy)
	}
	if err != nil {
		return nil, frame.ErrorOf(err, frame.CodeAuth)
	}
	if i == nil {
		return nil, nil
	}
	return i.grant(), nil
}

// join registers an edge that has presented an invitation's secret.
func (v *Verifier) join(id *Identity, secret string) error {
	if v.devices == nil {
		return &frame.Error{Code: frame.CodeAuth, Text: "this hub takes no invitations"}
	}
	welcome, err := v.devices.Join(id.EdgeID, secret, id.Site)
	if err != nil {
		return err
	}
	g, err := v.invited(id.EdgeID)
	if err != nil || g == nil {
		return errors.Join(errors.New("the edge was let in, and shut out in the same moment"), err)
	}
	id.applyGrant(g)
	id.welcome = welcome
	return nil
}

// recheck refreshes the rights of a connected edge that was invited.
func (v *Verifier) recheck(id *Identity) error {
	g, err := v.invited(id.EdgeID)
	switch {
	case err != nil:
		return err
	case g == nil:
		return &frame.Error{Code: frame.CodeAuth, Text: "the hub does not know this edge any more: have it invited there with `hub invite`"}
	case g.Account != id.Account || g.User != id.User:
		return &frame.Error{Code: frame.CodeAuth, Text: "this edge has another name or account at the hub now"} // disconnect the edge, so that it reconnects under its new identity
	}
	id.grant.Store(g)
	return nil
}
