package auth

import (
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/nats-io/nkeys"

	secrets "petiole/internal/nats/access/secret"
	"petiole/sync/frame"
)

// Login holds the credentials that an edge presents in addition to its device key. At most one kind
// is set. With none, the device key alone must be authorized.
type Login struct {
	Invitation string // the secret of an invitation, for an edge that joins

	User, Password string
	// NKeyFile names a file with a user nkey seed ("SU…") or with decorated
	// credentials that hold one.
	NKeyFile string
	// Credentials names a file with a user's JWT and seed. It is read for each connection,
	// so that it may be replaced by a new one.
	Credentials string
}

// Credentials holds an edge's loaded keys, ready to sign.
type Credentials struct {
	device   nkeys.KeyPair
	DeviceID string // the public half of the device key
	auth     Login
	nkey     nkeys.KeyPair // the user's key; nil unless Login.NKeyFile or Login.Credentials is set
	nkeyID   string
	jwt      string // from the credentials file
}

// LoadCredentials reads the files that a login names.
func LoadCredentials(device nkeys.KeyPair, a Login) (*Credentials, error) {
	id, err := device.PublicKey()
	if err != nil {
		return nil, fmt.Errorf("device key: %w", err)
	}
	c := &Credentials{device: device, DeviceID: id, auth: a}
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

// Renewed returns credentials freshly loaded from the credentials file. It returns c itself if no
// such file is configured or the file is unusable.
func (c *Credentials) Renewed(log *slog.Logger) *Credentials {
	if c.auth.Credentials == "" {
		return c
	}
	now, err := LoadCredentials(c.device, c.auth)
	if err != nil {
		log.Warn("the credentials that were read before are used", "error", err)
		return c
	}
	return now
}

// SignHello signs a hello frame. exporter is the secret exported from the connection's TLS session,
// which makes the signature valid only on that connection.
func (c *Credentials) SignHello(h frame.Hello, exporter []byte) (frame.Hello, error) {
	h.EdgeID = c.DeviceID
	switch {
	case c.jwt != "":
		h.Auth, h.NKey, h.JWT = frame.AuthJWT, c.nkeyID, c.jwt
	case c.nkey != nil:
		h.Auth, h.NKey = frame.AuthNKey, c.nkeyID
	case c.auth.Invitation != "":
		h.Auth, h.Password = frame.AuthInvite, c.auth.Invitation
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
