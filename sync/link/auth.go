package link

import (
	"cmp"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"

	"github.com/nats-io/nkeys"

	secrets "petiole/internal/secret"
	"petiole/sync/frame"
)

func loopback() []net.IP { return []net.IP{net.IPv4(127, 0, 0, 1), net.IPv6loopback} }

// credentials are an edge's, ready to sign.
type credentials struct {
	device   nkeys.KeyPair
	deviceID string
	auth     Auth
	nkey     nkeys.KeyPair // nil without NKeyFile and Credentials
	nkeyID   string
	jwt      string // of Credentials
}

func loadCredentials(device nkeys.KeyPair, a Auth) (*credentials, error) {
	id, err := device.PublicKey()
	if err != nil {
		return nil, fmt.Errorf("device key: %w", err)
	}
	c := &credentials{device: device, deviceID: id, auth: a}
	file := a.NKeyFile + a.Credentials
	switch {
	case file == "":
		return c, nil
	case a.User != "", a.NKeyFile != "" && a.Credentials != "":
		return nil, errors.New("auth: more than one of a user, an nkey file and a credentials file is set; keep one")
	}
	b, err := os.ReadFile(file)
	if err != nil {
		return nil, fmt.Errorf("auth: %w", err)
	}
	defer clear(b)
	if a.Credentials != "" {
		c.jwt, c.nkey, err = secrets.Credentials(b)
	} else {
		c.nkey, err = secrets.UserSeed(b)
	}
	if err == nil {
		c.nkeyID, err = c.nkey.PublicKey()
	}
	if err != nil {
		return nil, fmt.Errorf("auth: %s cannot be used: %w", file, err)
	}
	return c, nil
}

// renewed returns what the credentials file has now, or c if that cannot be used.
func (c *credentials) renewed(log *slog.Logger) *credentials {
	if c.auth.Credentials == "" {
		return c
	}
	now, err := loadCredentials(c.device, c.auth)
	if err != nil {
		log.Warn("the credentials that were read before are used", "error", err)
		return c
	}
	return now
}

// hello signs a hello for the connection with that exported secret.
func (c *credentials) hello(h frame.Hello, exporter []byte) (frame.Hello, error) {
	h.EdgeID = c.deviceID
	switch {
	case c.jwt != "":
		h.Auth, h.NKey, h.JWT = frame.AuthJWT, c.nkeyID, c.jwt
	case c.nkey != nil:
		h.Auth, h.NKey = frame.AuthNKey, c.nkeyID
	case c.auth.invitation != "":
		h.Auth, h.Password = frame.AuthInvite, c.auth.invitation
	case c.auth.User != "":
		h.Auth, h.User, h.Password = frame.AuthPassword, c.auth.User, c.auth.Password
	}
	in := frame.SigningInput(exporter, h.AppendSigned(nil))
	var err error
	if h.DeviceSig, err = c.device.Sign(in); err != nil {
		return h, fmt.Errorf("sign with the device key: %w", err)
	}
	if c.nkey != nil {
		if h.NKeySig, err = c.nkey.Sign(in); err != nil {
			return h, fmt.Errorf("sign with the nkey: %w", err)
		}
	}
	return h, nil
}

// verifier checks hellos against a hub's users and nkeys.
type verifier struct {
	users   map[string]User
	nkeys   map[string]NKey
	devices Devices // nil: none are let in by invitation

	// bcrypt takes a tenth of a second by design. What it has accepted is
	// remembered, under a key that never leaves the process, so that edges
	// that reconnect all at once are not delayed by it.
	key [32]byte
	mu  sync.Mutex
	ok  map[[32]byte]struct{}
}

func newVerifier(c *HubConfig, devices Devices) (*verifier, error) {
	v := &verifier{users: map[string]User{}, nkeys: map[string]NKey{}, devices: devices, ok: map[[32]byte]struct{}{}}
	rand.Read(v.key[:])
	for _, u := range c.Users {
		if u.Name == "" || u.Password == "" {
			return nil, fmt.Errorf("link user %q: name and password must not be empty", u.Name)
		}
		if _, dup := v.users[u.Name]; dup {
			return nil, fmt.Errorf("link user %q is listed twice", u.Name)
		}
		v.users[u.Name] = u
	}
	for _, k := range c.NKeys {
		if !nkeys.IsValidPublicUserKey(k.Public) {
			return nil, fmt.Errorf("link nkey %q is not a public user nkey (U…)", k.Public)
		}
		v.nkeys[k.Public] = k
	}
	return v, nil
}

// Texts of refusals. They do not tell a stranger which part was wrong; the
// hub's log does.
const (
	refusedPassword = "the hub does not accept this user and password: check user and password of the link, and the users of the hub"
	refusedNKey     = "the hub does not accept this nkey: add its public key to the hub's nkeys"
)

// verify returns who the edge is: also if it is refused, once it has proved that. The last result is
// for the hub's log.
func (v *verifier) verify(h *frame.Hello, exporter []byte) (*Identity, *frame.Error, string) {
	var id *Identity
	refuse := func(text, why string) (*Identity, *frame.Error, string) {
		return id, &frame.Error{Code: frame.CodeAuth, Text: text}, why
	}
	in := frame.SigningInput(exporter, h.Signed)
	if !nkeys.IsValidPublicUserKey(h.EdgeID) || !signed(h.EdgeID, in, h.DeviceSig) {
		return refuse("the device key's proof does not hold", "device key proof does not hold")
	}
	id = &Identity{EdgeID: h.EdgeID, Name: h.Name}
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
	case frame.AuthJWT: // whose it is, and whether it counts, is found out by Hub.pass
		if !signed(h.NKey, in, h.NKeySig) {
			return refuse("the proof that this edge has the user's key does not hold", fmt.Sprintf("unproven nkey %q", h.NKey))
		}
		id.User, id.pass = h.NKey, newPass(h, in)
	case frame.AuthDevice:
		if g, err := v.invited(h.EdgeID); err != nil { // also one that the configuration lists: it was shut out later
			fe := asError(err, frame.CodeAuth)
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
			fe := asError(err, frame.CodeInternal)
			return nil, fe, fe.Text
		}
	default:
		return refuse(oldHub, fmt.Sprintf("auth kind %d", h.Auth))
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
func (v *verifier) password(want, user, got string) bool {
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
