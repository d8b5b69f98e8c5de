// Package admission decides about the edges that log in without an invitation, and about each edge's account.
package admission

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"

	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/access/resolver"
	"petiole/internal/nats/broker"
	"petiole/node"
	"petiole/node/access/operator"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/link"
)

// Login returns the function that authenticates edges that present a user JWT. The broker
// checks their credentials as it checks a client's.
func Login(n *node.Node) func(context.Context, *auth.JWTLogin) (*auth.Grant, error) {
	return func(ctx context.Context, p *auth.JWTLogin) (*auth.Grant, error) {
		host, _, _ := net.SplitHostPort(p.Addr)
		before, _ := p.Decision.(*broker.Admission)
		adm, err := n.Broker.Admit(ctx, &broker.Login{
			JWT: p.JWT, Nonce: p.Nonce, Signature: p.Signature, ConnType: broker.ConnEdge, IP: host, Admitted: before,
		})
		if errors.Is(err, broker.ErrNoAdmit) {
			return nil, auth.ErrNoOperator
		}
		if err == nil && adm.User == nil {
			err = broker.ErrNotAuthorized
		}
		if err != nil {
			_, account, _ := operator.ReadUser(p.JWT) // an invalid JWT has no account
			return nil, namingDeletion(n, account, refusal(err))
		}
		if adm.Source != nil { // an auth callout has decided, and is asked once for each connection
			p.Decision = adm
		}
		return grant(adm), nil
	}
}

// Watch makes the hub recheck an account's edges whenever the broker rechecks that account's
// clients, until stop is called.
func Watch(b *broker.Server, hub *link.Hub) (stop func()) {
	return b.WatchLogins(func(account string) {
		if account == accounts.Global {
			account = ""
		}
		go hub.Review(account)
	})
}

// refusal wraps a login error with a text that is safe to send to the edge. The details of err
// appear only in the hub's log.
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

// namingDeletion returns a refusal, which wraps a new [frame.Error]. If the edge's account is deleted, it
// adds that to the text, so that the edge drops its copy.
func namingDeletion(n *node.Node, account string, refusal error) error {
	if fe, ok := errors.AsType[*frame.Error](refusal); ok && n.AccountDeleted(account) {
		fe.Text = resolver.DeletedRefusal(account, fe.Text)
	}
	return refusal
}

// createSubject is the prefix of the API subject that creates a stream. A user who may create a
// stream may also export to it.
const createSubject = "$JS.API.STREAM.CREATE."

// grant derives an edge's permissions from those of the user that it logged in as.
func grant(adm *broker.Admission) *auth.Grant {
	u := adm.User
	g := &auth.Grant{User: u.NKey + u.Name, Account: u.Account, Expires: adm.Expires, Payload: adm.MaxPayload, Rights: jwtRights(u.Permissions)}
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

// CheckAccount refuses an edge whose account is not valid, or has no JetStream.
func CheckAccount(n *node.Node, id *auth.Identity) error {
	account := cmp.Or(id.Account, accounts.Global)
	if err := n.CheckAccount(id.Account); err != nil {
		return namingDeletion(n, id.Account, fmt.Errorf("%w: %w", &frame.Error{Code: frame.CodeDenied, Text: fmt.Sprintf(
			"account %q of the hub has expired, is not valid yet or is missing; its JWT has to be pushed there, and this edge keeps its messages until then", account)}, err))
	}
	if n.Engine.Serves(account) {
		return nil
	}
	if a, _ := n.Broker.Lookup(account); a == nil && n.Config().Operator == nil {
		return &frame.Error{Code: frame.CodeDenied, Text: fmt.Sprintf(
			"the hub has no account %q; put it back into the hub's file, or revoke this edge and invite it with --account; it keeps its messages until then", account)}
	}
	return &frame.Error{Code: frame.CodeDenied, Text: fmt.Sprintf(
		"account %q of the hub has no JetStream; it has to get that there, and this edge keeps its messages until then", account)}
}
