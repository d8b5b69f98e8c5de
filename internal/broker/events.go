package broker

import (
	"cmp"
	"errors"
	"io"
	"time"

	"petiole/internal/wire"
)

// ConnEvent is what has happened to a connection.
type ConnEvent struct {
	Conn ConnInfo
	// Before is the account that the client was in until then.
	Before string
	// Ended is when the connection was closed; zero if its client has logged in.
	Ended time.Time
	// Reason says why it ended, in nats-server's words.
	Reason string
	// Refused: its credentials are not valid, or no longer.
	Refused bool
	// Refusal is what [Options.Admit] has said then; nil if it was not asked.
	Refusal *Refusal
}

// Refusal is why a client is not let in.
type Refusal struct {
	Account string // that hears of it; empty: none does in particular
	Reason  error
}

// refuse notes what has been decided about the client, for those who are told of it.
func (c *client) refuse(adm *Admission, err error) {
	r := &Refusal{Reason: err}
	if adm != nil {
		r.Account = adm.User.account()
	}
	c.mu.Lock()
	c.denied = r
	c.mu.Unlock()
}

// Observe calls fn for each client that logs in or leaves, on its read loop, until the
// next call; nil ends it.
func (s *Server) Observe(fn func(*ConnEvent)) {
	if fn == nil {
		s.observer.Store(nil)
		return
	}
	s.observer.Store(&fn)
}

// loggedIn tells the observer that the client counts as a user.
func (c *client) loggedIn(before string) {
	if fn := c.srv.observer.Load(); fn != nil {
		(*fn)(&ConnEvent{Conn: c.describe(), Before: before})
	}
}

// left tells the observer that the connection has ended.
func (c *client) left(why error) {
	fn := c.srv.observer.Load()
	if fn == nil {
		return
	}
	e := &ConnEvent{Conn: c.describe(), Before: c.acc.name, Ended: time.Now(), Reason: reason(why), Refused: errors.Is(why, wire.ErrAuthorization)}
	if e.Refused {
		c.mu.Lock()
		e.Refusal = c.denied
		c.mu.Unlock()
	}
	(*fn)(e)
}

// claims notes who a client says that it is, which is not true, for those who are told of
// it.
func (c *client) claims(arg *connectArg) {
	info := *c.info.Load()
	info.Account, info.Admission = GlobalAccount, nil
	info.User = cmp.Or(arg.NKey, arg.User)
	if info.User == "" && arg.Token != "" {
		info.User = "[REDACTED]" // as with nats-server
	}
	info.Name, info.Lang, info.Version = arg.Name, arg.Lang, arg.Version
	c.info.Store(&info)
}

// reasons are why a connection ends, as nats-server calls them.
var reasons = []struct {
	err  error
	text string
}{
	{io.EOF, "Client Closed"},
	{errUserGone, "Client Closed"},
	{errMoved, "Client Closed"},
	{errKicked, "Kicked"},
	{errShutdown, "Server Shutdown"},
	{errSlowDeadline, "Slow Consumer (Write Deadline)"},
	{errSlowPending, "Slow Consumer (Pending Bytes)"},
	{errHandshake, "TLS Handshake Failure"},
	{wire.ErrAuthorization, "Authentication Failure"},
	{wire.ErrAuthTimeout, "Authentication Timeout"},
	{wire.ErrExpired, "Authentication Expired"},
	{wire.ErrAccountExpired, "Authentication Expired"},
	{wire.ErrRevoked, "Credentials Revoked"},
	{wire.ErrStale, "Stale Connection"},
	{wire.ErrMaxConn, "Maximum Connections Exceeded"},
	{wire.ErrMaxAccountConn, "Maximum Account Connections Exceeded"},
	{wire.ErrMaxSubs, "Maximum Subscriptions Exceeded"},
	{wire.ErrMaxPayload, "Maximum Message Payload Exceeded"},
	{wire.ErrMaxControlLine, "Maximum Control Line Exceeded"},
	{wire.ErrHeaders, "Message Header Violation"},
	{wire.ErrNoResponders, "No Responders Requires Headers"},
	{wire.ErrProtocol, "Bad Client Protocol Version"},
}

// reason returns nats-server's word for why a connection ended.
func reason(why error) string {
	if why == nil {
		return "Client Closed"
	}
	for _, r := range reasons {
		if errors.Is(why, r.err) {
			return r.text
		}
	}
	var broken *wire.Error
	if errors.As(why, &broken) {
		return "Protocol Violation"
	}
	return "Read Error"
}
