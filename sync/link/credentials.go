package link

import (
	"context"
	"encoding/base64"
	"fmt"
	"time"

	"petiole/internal/invite"
	"petiole/sync/frame"
)

// Pass is what an edge shows that logs in with credentials: the JWT of a user, and the proof
// that it has the user's key, which belongs to this connection alone.
type Pass struct {
	JWT       string
	Key       string // the user's public key, proven
	Nonce     string // what was signed
	Signature string // of Nonce by Key, in base64
	Addr      string // the edge's
}

func newPass(h *frame.Hello, signed []byte) *Pass {
	return &Pass{JWT: h.JWT, Key: h.NKey, Nonce: string(signed), Signature: base64.RawURLEncoding.EncodeToString(h.NKeySig)}
}

// Grant says as whom an edge with credentials is let in. It does not change.
type Grant struct {
	User, Account string
	Expires       time.Time // ends the connection; zero: never
	Payload       int       // the user's limit, as in [Limits]
	// MayWrite reports whether the edge may write the account's stream, and whether that is
	// permitted by its very name, not by a wildcard or since nothing is forbidden.
	MayWrite func(stream string) (may, named bool)
	// Remedy says how the edge is permitted to write a stream.
	Remedy func(stream string) string

	exports []invite.Export // of an invitation
}

// ErrNoOperator is what an edge with credentials is told where nobody can decide about them.
var ErrNoOperator error = &frame.Error{
	Code: frame.CodeAuth, Text: "this hub has no operator, and takes no credentials file: set `user` and `password` of the link instead, or `nkey_seed_file`",
}

// oldHub is what hubs say that have never heard of an AuthKind; oldRemedy is added here.
const (
	oldHub    = "this hub does not know this kind of credentials"
	oldRemedy = "; update the hub, or set `user` and `password` of the link instead, or `nkey_seed_file`"
)

// pass finds out as whom an edge is let in now that has credentials, or was invited.
func (h *Hub) pass(ctx context.Context, id *Identity) error {
	if id.invited {
		return h.verifier.again(id)
	}
	if id.pass == nil {
		return nil
	}
	if h.login == nil {
		return ErrNoOperator
	}
	g, err := h.login(ctx, id.pass)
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

// expiryLook is how often the clock is looked at while an edge with credentials that expire
// is connected: it may have been set.
const expiryLook = time.Minute

// expire has the edge's login looked at again when it expires.
func (c *edgeConn) expire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.expiry != nil {
		c.expiry.Stop()
		c.expiry = nil
	}
	g := c.id.grant.Load()
	if g == nil || g.Expires.IsZero() || c.ctx.Err() != nil {
		return
	}
	c.expiry = time.AfterFunc(min(max(time.Until(g.Expires), time.Millisecond), expiryLook), func() {
		if time.Now().Before(g.Expires) {
			c.expire()
			return
		}
		c.h.review(c)
	})
}
