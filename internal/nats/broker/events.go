package broker

import (
	"cmp"
	"errors"
	"io"
	"time"

	"petiole/internal/nats/wire"
)

// ConnEvent reports a login or the end of a connection.
type ConnEvent struct {
	Conn ConnInfo
	// Before is the client's account before the event.
	Before string
	// Ended is when the connection was closed. It is zero for a login.
	Ended time.Time
	// Reason says why the connection ended, in nats-server's words.
	Reason string
	// Refused is set if the connection ended because its credentials were invalid.
	Refused bool
	// Refusal says why [Options.Admit] refused the credentials. It is nil if Admit did not refuse
	// them or was not called.
	Refusal *Refusal
}

// Refusal says why a login failed.
type Refusal struct {
	Account string // the account in which to publish the event about the failed login; may be empty
	Reason  error
}

// refuse records why a login failed, for the ConnEvent that reports the end of the connection.
func (c *client) refuse(adm *Admission, err error) {
	r := &Refusal{Reason: err}
	if adm != nil {
		r.Account = adm.User.account()
	}
	c.mu.Lock()
	c.denied = r
	c.mu.Unlock()
}

// Observe makes the server call fn on a client's read loop when the client logs in or leaves. fn
// replaces the previous observer, and nil removes it.
func (s *Server) Observe(fn func(*ConnEvent)) {
	if fn == nil {
		s.observer.Store(nil)
		return
	}
	s.observer.Store(&fn)
}

// loggedIn reports the client's login to the function that was registered with [Server.Observe].
func (c *client) loggedIn(before string) {
	if fn := c.srv.observer.Load(); fn != nil {
		(*fn)(&ConnEvent{Conn: c.describe(), Before: before})
	}
}

// left reports the end of the connection to the function that was registered with [Server.Observe].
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

// recordAttempt stores the identity that a refused client claimed to have, for events and logs.
func (c *client) recordAttempt(arg *connectArg) {
	info := *c.info.Load()
	info.Account, info.Admission = GlobalAccount, nil
	info.User = cmp.Or(arg.NKey, arg.User)
	if info.User == "" && arg.Token != "" {
		info.User = "[REDACTED]" // the same placeholder that nats-server shows
	}
	info.Name, info.Lang, info.Version = arg.Name, arg.Lang, arg.Version
	info.MQTTClient, info.MQTTVersion = arg.mqttClient, arg.mqttVersion
	c.info.Store(&info)
}

// reasons maps the causes of a disconnect to nats-server's texts.
var reasons = []struct {
	err  error
	text string
}{
	{io.EOF, "Client Closed"},
	{errUserGone, "Client Closed"},
	{errMoved, "Client Closed"},
	{ErrKicked, "Kicked"},
	{ErrTakenOver, "Duplicate Client ID"},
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

// reason returns nats-server's text for the cause of a disconnect.
func reason(why error) string {
	if why == nil {
		return "Client Closed"
	}
	for _, r := range reasons {
		if errors.Is(why, r.err) {
			return r.text
		}
	}
	if _, ok := errors.AsType[*wire.Error](why); ok {
		return "Protocol Violation"
	}
	return "Read Error"
}
