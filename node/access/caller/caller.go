// Package caller lets an authorization service decide the logins of the broker's clients. Requests
// and responses are messages in the service's account. Package callout builds and validates them.
package caller

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/nats-io/jwt/v2"

	"petiole/internal/nats/access/callout"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

// ErrNoService means that no service subscribes to the requests.
var ErrNoService = fmt.Errorf("no authorization service listens on %s; start it, and see that it logs in as one of auth_users", callout.Subject)

// inbox is the prefix of the reply subjects of authorization requests. It is the same as
// nats-server's, because an authorization service may be permitted to respond only there.
const inbox = "$SYS._INBOX."

// noResponders is the status code that another node sends if no authorization service took the
// request.
const noResponders = 503

// Caller sends a broker's authorization requests. The zero value is ready for use.
type Caller struct {
	Log *slog.Logger // nil discards

	once   sync.Once
	server *callout.Server
	err    error
}

// serverFor returns the server's callout identity. It generates the keys on first use.
func (c *Caller) serverFor(srv *broker.Server) (*callout.Server, error) {
	c.once.Do(func() {
		if c.Log == nil {
			c.Log = slog.New(slog.DiscardHandler)
		}
		is := srv.Describe()
		c.server, c.err = callout.NewServer(jwt.ServerID{Name: is.Name, Host: is.Host, Version: is.Version}, srv.Key())
	})
	return c.server, c.err
}

// Ask sends an authorization request to the service that listens in the named account. The
// parameter as describes the login to the service. Ask blocks until the response arrives or the
// login times out.
func (c *Caller) Ask(ctx context.Context, l *broker.Login, as callout.Login, account string, service callout.Service) (*jwt.UserClaims, error) {
	server, err := c.serverFor(l.Server())
	if err != nil {
		return nil, err
	}
	in := l.Server().Account().Named(account)
	if !in.HasInterest(callout.Subject) { // fail early, to avoid signing a request that no service would get
		return nil, ErrNoService
	}
	ctx, cancel := context.WithTimeoutCause(ctx, l.Timeout(), wire.ErrAuthTimeout)
	defer cancel()
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	request, err := server.Ask(service, as, time.Now().Add(l.Timeout()))
	if err != nil {
		return nil, err
	}
	reply := inbox + rand.Text()[:8] + "." + rand.Text()
	answer := make(chan []byte, 1)
	sub, err := in.Handle(reply, func(m *broker.Msg) {
		if code, _ := wire.HeaderStatus(m.Header); code == noResponders {
			giveUp(ErrNoService)
			return
		}
		// Only copy the response here: validating it would hold up the read loop of the service's
		// connection. An oversized response is truncated, and any responses after the first are
		// ignored.
		select {
		case answer <- bytes.Clone(m.Data[:min(len(m.Data), callout.MaxAnswer+1)]):
		default:
		}
	})
	if err != nil {
		return nil, err
	}
	defer sub.Close()
	// Check that a receiver took the request, although the subject has interest. That interest may
	// come from a stream, or from a subscriber without the permission, and neither gets the
	// request.
	if !in.Ask(callout.Subject, reply, request.Header, request.Data) {
		return nil, ErrNoService
	}
	select {
	case text := <-answer:
		return request.Read(text)
	case <-ctx.Done():
	}
	err = context.Cause(ctx)
	if errors.Is(err, wire.ErrAuthTimeout) {
		err = fmt.Errorf("the authorization service has not answered within %v; see whether it is overloaded, or raise authorization.timeout", l.Timeout())
		if l.Admitted == nil { // log the cause here, because the broker logs only that the login timed out
			c.Log.Warn("client not authenticated in time", "cid", l.ID, "account", account, "reason", err)
		}
	}
	return nil, err
}
