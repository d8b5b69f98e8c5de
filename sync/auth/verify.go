package auth

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"sync"

	"github.com/nats-io/nkeys"

	secrets "petiole/internal/secret"
	"petiole/sync/frame"
)

// User may connect with a password.
type User struct {
	Name string
	// Password in the clear, or its bcrypt hash ("$2a$…").
	Password string
	// Account is whose streams edges of this user write at the hub; empty: of the account
	// that every hub has.
	Account string
	// Streams that they may write there; "*" matches any run of characters. Empty: none.
	Streams []string
}

// NKey may connect by proving that it owns a key: the device key of an edge,
// or the key in its credentials.
type NKey struct {
	Public  string // "U…"
	Account string // as in User
	Streams []string
}

// Pass is what an edge shows that logs in with credentials: the JWT of a user, and the proof
// that it has the user's key, which belongs to this connection alone.
type Pass struct {
	JWT       string
	Key       string // the user's public key, proven
	Nonce     string // what was signed
	Signature string // of Nonce by Key, in base64
	Addr      string // the edge's
}

// Devices is a hub's book of the edges that were invited.
type Devices interface {
	// Find returns the edge with a device key; nil if the key is unknown. An error is what the
	// edge is told that may not connect any more. [ErrIsolated] says that only other nodes may know the key.
	Find(edge string) (*Invited, error)
	// Join has the edge use the invitation with a secret, and returns what it is told. That it
	// may connect from now on is durable then.
	Join(edge, secret string) (welcome []byte, err error)
}

// ErrNoOperator is what an edge with credentials is told where nobody can decide about them.
var ErrNoOperator error = &frame.Error{
	Code: frame.CodeAuth, Text: "this hub has no operator, and takes no credentials file: set `user` and `password` of the link instead, or `nkey_seed_file`",
}

// OldHub is what hubs say that have never heard of an AuthKind; OldHubRemedy is added here.
const (
	OldHub       = "this hub does not know this kind of credentials"
	OldHubRemedy = "; update the hub, or set `user` and `password` of the link instead, or `nkey_seed_file`"
)

// Verifier checks hellos against a hub's users and nkeys.
type Verifier struct {
	users   map[string]User
	nkeys   map[string]NKey
	devices Devices                                      // nil: none are let in by invitation
	login   func(context.Context, *Pass) (*Grant, error) // nil: JWTs are refused

	// bcrypt takes a tenth of a second by design. What it has accepted is
	// remembered, under a key that never leaves the process, so that edges
	// that reconnect all at once are not delayed by it.
	key [32]byte
	mu  sync.Mutex
	ok  map[[32]byte]struct{}
}

// NewVerifier checks a hub's users and nkeys. devices and login may be nil.
func NewVerifier(users []User, keys []NKey, devices Devices, login func(context.Context, *Pass) (*Grant, error)) (*Verifier, error) {
	v := &Verifier{users: map[string]User{}, nkeys: map[string]NKey{}, devices: devices, login: login, ok: map[[32]byte]struct{}{}}
	rand.Read(v.key[:])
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

// Texts of refusals. They do not tell a stranger which part was wrong; the
// hub's log does.
const (
	refusedPassword = "the hub does not accept this user and password: check user and password of the link, and the users of the hub"
	refusedNKey     = "the hub does not accept this nkey: add its public key to the hub's nkeys"
)

// Verify returns who the edge is: also if it is refused, once it has proved that. The last result is
// for the hub's log.
func (v *Verifier) Verify(h *frame.Hello, exporter []byte, addr string) (*Identity, *frame.Error, string) {
	var id *Identity
	refuse := func(text, why string) (*Identity, *frame.Error, string) {
		return id, &frame.Error{Code: frame.CodeAuth, Text: text}, why
	}
	in := frame.SigningInput(exporter, h.Signed)
	if !nkeys.IsValidPublicUserKey(h.EdgeID) || !signed(h.EdgeID, in, h.DeviceSig) {
		return refuse("the device key's proof does not hold", "device key proof does not hold")
	}
	id = &Identity{EdgeID: h.EdgeID, Name: h.Name, Addr: addr}
	switch h.Auth {
	case frame.AuthPassword:
		u, ok := v.users[h.User]
		if !v.password(u.Password, h.User, h.Password) || !ok {
			if !ok {
				return refuse(refusedPassword, fmt.Sprintf("unknown user %q", h.User))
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
	case frame.AuthJWT: // whose it is, and whether it counts, is found out by Authorize
		if !signed(h.NKey, in, h.NKeySig) {
			return refuse("the proof that this edge has the user's key does not hold", fmt.Sprintf("unproven nkey %q", h.NKey))
		}
		id.User, id.pass = h.NKey, &Pass{JWT: h.JWT, Key: h.NKey, Nonce: string(in), Signature: base64.RawURLEncoding.EncodeToString(h.NKeySig), Addr: addr}
	case frame.AuthDevice:
		if g, err := v.invited(h.EdgeID); err != nil { // also one that the configuration lists: it was shut out later
			fe := frame.ErrorOf(err, frame.CodeAuth)
			return nil, fe, fe.Text
		} else if g != nil {
			id.enter(g)
			break
		}
		k, ok := v.nkeys[h.EdgeID]
		if !ok {
			return refuse("the hub does not know this edge: have it invited there with `hub invite` (anew, if the hub was restored from a backup), and use that here with `edge join`; or set user and password of the link, or add the edge's device key to the hub's nkeys: "+h.EdgeID,
				"the hub does not know its device key, as after a restore from an older backup; invite it with `hub invite`, and run the printed command at the edge")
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

// absent is compared with when the user is unknown, so that both cases take
// alike.
const absent = "\x00no such user"

// password reports whether got is the user's password. It caches matches of hashes.
func (v *Verifier) password(want, user, got string) bool {
	if !secrets.IsHash(want) {
		return secrets.Matches(cmp.Or(want, absent), got)
	}
	mac := hmac.New(sha256.New, v.key[:])
	fmt.Fprintf(mac, "%d %s %d %s %s", len(user), user, len(got), got, want)
	key := [32]byte(mac.Sum(nil))
	v.mu.Lock()
	_, ok := v.ok[key]
	v.mu.Unlock()
	if ok {
		return true
	}
	if !secrets.Matches(want, got) {
		return false
	}
	v.mu.Lock()
	v.ok[key] = struct{}{}
	v.mu.Unlock()
	return true
}

// Authorize finds out as whom an edge is let in now that has credentials, or was invited.
func (v *Verifier) Authorize(ctx context.Context, id *Identity) error {
	if id.invited {
		return v.again(id)
	}
	if id.pass == nil {
		return nil
	}
	if v.login == nil {
		return ErrNoOperator
	}
	g, err := v.login(ctx, id.pass)
	if err != nil {
		return err
	}
	if id.grant.Load() == nil { // nobody else knows id yet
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

// join lets an edge in that has shown the secret of an invitation.
func (v *Verifier) join(id *Identity, secret string) error {
	if v.devices == nil {
		return &frame.Error{Code: frame.CodeAuth, Text: "this hub takes no invitations"}
	}
	welcome, err := v.devices.Join(id.EdgeID, secret)
	if err != nil {
		return err
	}
	g, err := v.invited(id.EdgeID)
	if err != nil || g == nil {
		return errors.Join(errors.New("the edge was let in, and shut out in the same moment"), err)
	}
	id.enter(g)
	id.welcome = welcome
	return nil
}

// again looks at an edge that was invited and is connected.
func (v *Verifier) again(id *Identity) error {
	g, err := v.invited(id.EdgeID)
	switch {
	case err != nil:
		return err
	case g == nil:
		return &frame.Error{Code: frame.CodeAuth, Text: "the hub does not know this edge any more: have it invited there with `hub invite`"}
	case g.Account != id.Account || g.User != id.User:
		return &frame.Error{Code: frame.CodeAuth, Text: "this edge has another name or account at the hub now"} // it comes back with them
	}
	id.grant.Store(g)
	return nil
}
