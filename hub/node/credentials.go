package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	"petiole/internal/accounts"
	"petiole/internal/broker"
	"petiole/internal/jetstream"
	"petiole/internal/resolver"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/link"
)

// login returns what decides about edges with credentials: who decides about clients with
// them, at the broker.
func EdgeLogin(b *broker.Server) func(context.Context, *auth.Pass) (*auth.Grant, error) {
	return func(ctx context.Context, p *auth.Pass) (*auth.Grant, error) {
		host, _, _ := net.SplitHostPort(p.Addr)
		adm, err := b.Admit(ctx, &broker.Login{
			JWT: p.JWT, Nonce: p.Nonce, Signature: p.Signature, ConnType: broker.ConnEdge, IP: host,
		})
		if errors.Is(err, broker.ErrNoAdmit) {
			return nil, auth.ErrNoOperator
		}
		if err == nil && adm.User == nil {
			err = broker.ErrNotAuthorized
		}
		if err != nil {
			return nil, refusal(err)
		}
		return grant(adm), nil
	}
}

// watchLogins has the hub look again at the edges of an account whenever the broker does at its
// clients, until stop is called.
func WatchLogins(b *broker.Server, hub *link.Hub) (stop func()) {
	return b.WatchLogins(func(account string) {
		if account == accounts.Global {
			account = ""
		}
		go hub.Review(account)
	})
}

// refusal says to an edge why its credentials do not let it in, and keeps for the hub's log
// what concerns nobody else.
func refusal(err error) error {
	text := "the hub does not accept these credentials; its log says why"
	switch {
	case errors.Is(err, broker.ErrRevoked):
		text = "the hub's account has revoked these credentials; this edge needs new ones"
	case errors.Is(err, broker.ErrAccountExpired):
		text = "the account of these credentials has expired; it has to be signed anew, and pushed to the hub"
	case errors.Is(err, broker.ErrExpired):
		text = "these credentials have expired, and this edge needs new ones, or they do not count at this time of day"
	case errors.Is(err, resolver.ErrUnknown):
		text = "the hub has no account for these credentials: it was deleted, or has not been pushed yet"
	}
	return fmt.Errorf("%w: %w", &frame.Error{Code: frame.CodeAuth, Text: text}, err)
}

// createSubject is followed by the name of a stream: whoever may publish there may create
// that stream, and so may fill it over a link.
const createSubject = "$JS.API.STREAM.CREATE."

// grant says what an edge may do that is let in as a client's user would be.
func grant(adm *broker.Admission) *auth.Grant {
	u := adm.User
	g := &auth.Grant{User: u.NKey + u.Name, Account: u.Account, Expires: adm.Expires, Payload: adm.MaxPayload}
	if g.Account == accounts.Global {
		g.Account = ""
	}
	g.MayWrite = func(stream string) (may, named bool) {
		subject := createSubject + stream
		return u.Permissions.MayPublish(subject), u.Permissions != nil && slices.Contains(u.Permissions.Publish.Allow, subject)
	}
	g.Remedy = func(stream string) string { return "let the user publish to " + createSubject + stream }
	return g
}

// admit refuses edges whose account has no JetStream. An account that is not there is looked for
// by find first: those of an operator come when they are needed.
func AdmitEdge(e *jetstream.Engine, find func(account string)) func(*auth.Identity) error {
	return func(id *auth.Identity) error {
		account := cmp.Or(id.Account, accounts.Global)
		if !e.Serves(account) {
			find(account)
		}
		if e.Serves(account) {
			return nil
		}
		return &frame.Error{Code: frame.CodeDenied, Text: fmt.Sprintf(
			"account %q of the hub has no JetStream; it has to get that there, and this edge keeps its messages until then", account)}
	}
}
