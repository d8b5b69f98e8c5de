package broker

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"time"

	"petiole/internal/nats/wire"
)

// Login holds the credentials and details that a client presents. They are not verified yet.
type Login struct {
	User, Password, Token string
	NKey, JWT             string
	Signature             string // the client's signature of Nonce; see [Login.Signed]
	Nonce                 string // the nonce that the server sent in INFO
	Name, Lang, Version   string
	Protocol              int
	MQTTClient            string // the client ID of an MQTT client

	Cert     *x509.Certificate // the client's certificate, or nil
	ConnType string            // such as ConnStandard
	ID       uint64            // as in [ClientInfo]
	IP       string            // the client's IP address; empty if it has none
	Port     int

	// Admitted is the previous decision if a connected client is being checked again. It is nil for
	// a new login.
	Admitted *Admission

	srv *Server
	c   *client // nil if the caller is not a NATS client, such as an edge or a browser
	ln  *listener
	id  *identity
	tls *tls.ConnectionState // of a leaf node
}

// Server returns the server that the client wants to log in to.
func (l *Login) Server() *Server { return l.srv }

// Timeout returns how long a login may take.
func (l *Login) Timeout() time.Duration { return l.ln.authTimeout }

// Signed reports whether the client has signed the nonce with the given public nkey.
func (l *Login) Signed(key string) bool { return signedBy(key, l.Signature, l.Nonce, l.ConnType) }

// Listed checks the client against [Options.Users], AuthToken and NoAuthUser. If the client names a
// configured user but has the wrong credentials, Listed returns that user's Admission together with
// the error.
func (l *Login) Listed() (*Admission, error) { return l.ln.auth.listed(l.id) }

// TLS returns the state of the connection's TLS; nil if it has none.
func (l *Login) TLS() *tls.ConnectionState {
	if l.c == nil {
		return l.tls
	}
	conn, ok := l.c.tlsConn()
	if !ok {
		return nil
	}
	state := conn.ConnectionState()
	return &state
}

// Admission is the result of a successful login. It is immutable.
type Admission struct {
	// User holds the client's Name or NKey, Account and Permissions. nil is an anonymous user in
	// [GlobalAccount] with all permissions.
	User    *User
	Expires time.Time // when the connection is closed; zero means never
	// Nameless is set if the name of User is only a placeholder for a token.
	Nameless bool

	// These limits apply in addition to those of the server and the account; see [AccountOptions].
	MaxSubs, MaxPayload int

	// These fields are shown in USER.INFO, CONNZ and events.
	Label  string   // display name
	Tags   []string // the tags in the user's JWT
	Issuer string   // the key that signed the user's JWT
	JWT    string
	Bearer bool // the JWT is a bearer token, which alone suffices to log in, so monitoring does not show it

	// Source is private to [Options.Admit], which gets it back in [Login.Admitted].
	Source any
}

// ErrNotAuthorized is the general error for a refused login. Other errors from [Options.Admit]
// appear only in the log.
var ErrNotAuthorized = errors.New("credentials are missing or wrong")

// Errors that are sent to a connected client whose login is no longer valid. A new client gets only
// "Authorization Violation", as for any other error.
var (
	ErrExpired        error = wire.ErrExpired
	ErrAccountExpired error = wire.ErrAccountExpired
	ErrRevoked        error = wire.ErrRevoked
)

// decide checks a client's credentials. It blocks as long as Options.Admit does, so the caller must
// hold no lock of the broker.
func (c *client) decide(set *settings, id *identity, before *Admission) (*Admission, error) {
	if c.attached {
		return admitAttached(set, id)
	}
	logins := c.listener(set).auth
	adm, decided, err := logins.mqtt.admit(logins, id)
	if !decided {
		adm, err = c.decideByServer(set, id, before)
	}
	if err != nil {
		return adm, err
	}
	return logins.mqtt.restrict(adm, id.arg.mqttClient), nil
}

// decideByServer checks a client's credentials against the logins that all protocols share.
func (c *client) decideByServer(set *settings, id *identity, before *Admission) (*Admission, error) {
	if set.Admit == nil {
		return c.listener(set).auth.listed(id)
	}
	info := c.info.Load()
	arg := id.arg
	l := &Login{
		User: arg.User, Password: arg.Pass, Token: arg.Token, NKey: arg.NKey, JWT: arg.JWT, Signature: arg.Sig, Nonce: id.nonce,
		Name: arg.Name, Lang: arg.Lang, Version: arg.Version, Protocol: arg.Protocol, MQTTClient: arg.mqttClient,
		Cert: id.cert, ConnType: id.kind, ID: info.ID, IP: info.IP, Port: info.Port, Admitted: before, srv: c.srv, c: c, ln: c.listener(set), id: id,
	}
	adm, err := set.Admit(c.context(), l)
	if err == nil && adm == nil {
		err = ErrNotAuthorized
	}
	return adm, err
}

// awaitDecision calls decide from the client's read loop. The decision is cancelled if the client leaves while it
// waits. rest is the input that has not been processed yet.
func (c *client) awaitDecision(set *settings, id *identity, rest []byte) (adm *Admission, err error) {
	if set.Admit == nil {
		id.compareSlow = c.slowComparison(func(wait func()) { c.readDuring(rest, wait) })
		return c.decide(set, id, nil)
	}
	c.readDuring(rest, func() { adm, err = c.decide(set, id, nil) })
	return adm, err
}

// readDuring runs work, and keeps reading meanwhile, so that the client's context ends if it leaves.
// Only the read loop may call it.
func (c *client) readDuring(rest []byte, work func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		work()
		_ = c.sock.SetReadDeadline(time.Unix(1, 0)) // a deadline in the past interrupts the read below
	}()
	var buf [512]byte
	for len(c.ahead) < maxAhead {
		n, readErr := c.conn.Read(buf[:])
		c.ahead = append(c.ahead, buf[:n]...)
		if readErr == nil {
			continue
		}
		var timeout interface{ Timeout() bool }
		if errors.As(readErr, &timeout) && timeout.Timeout() {
			break
		}
		// Reading failed, so disconnect the client. The exception is a client that has only
		// half-closed the connection after sending operations other than PING: those must still be
		// processed.
		if !errors.Is(readErr, io.EOF) || onlyPings(rest) && onlyPings(c.ahead) {
			c.disconnect(readErr)
		}
		break
	}
	if c.ws != nil { // the input consists of frames, and follows those that the decoder has kept
		c.ws.in.Feed(c.ahead)
		c.ahead = nil
	}
	<-done
	_ = c.sock.SetReadDeadline(time.Time{})
	if c.closing.Load() { // the connection is closing, and the line above may have cleared the read deadline that halfClose set, so set it again
		_ = c.sock.SetReadDeadline(time.Now().Add(lingerTime))
	}
}

// maxAhead limits how many bytes are read from a client while its login is being decided. It can be
// small, because clients wait for their first PONG before they send more.
const maxAhead = 16 << 10

// onlyPings reports whether sent contains nothing but PINGs.
func onlyPings(sent []byte) bool { return len(bytes.Trim(sent, "PINGping\r\n")) == 0 }

// context returns a context that ends with the connection, and for the same cause.
func (c *client) context() context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.life == nil {
		c.life, c.end = context.WithCancelCause(context.Background())
		if c.closing.Load() {
			c.end(c.why)
		}
	}
	return c.life
}

// scheduleExpiry sets the timer that closes the connection when the login expires, at adm.Expires.
func (c *client) scheduleExpiry(adm *Admission) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.expiry != nil {
		c.expiry.Stop()
		c.expiry = nil
	}
	if !adm.Expires.IsZero() {
		c.expiry = time.AfterFunc(time.Until(adm.Expires), func() { c.expire() })
	}
}

// expire closes the connection if the client's login has expired, and reports whether it did. It
// runs not only from the expiry timer but also before each PING, because the wall clock may have
// jumped.
func (c *client) expire() bool {
	adm := c.info.Load().Admission
	if adm == nil || adm.Expires.IsZero() || time.Now().Before(adm.Expires) {
		return false
	}
	c.fail(wire.ErrExpired)
	return true
}

// reconsiderers is the number of connected clients whose logins are checked again concurrently.
const reconsiderers = 32

// reconsider checks the clients' logins again with Options.Admit. It works in the background,
// because Admit may be slow.
func (s *Server) reconsider(set *settings, clients []*client) {
	todo := make(chan *client, len(clients))
	for _, c := range clients {
		todo <- c
	}
	close(todo)
	for range min(len(clients), reconsiderers) {
		go func() {
			for c := range todo {
				c.reauthenticate(set)
			}
		}()
	}
}

// Reconsider checks the logins of an account's clients again. Call it after a change that affects
// [Options.Admit]. Logins that are in progress during the call are also decided by the changed
// rules. Reconsider does not wait for the results.
func (s *Server) Reconsider(account string) {
	a := s.account(account)
	s.reload.Lock()
	a.revised.Store(s.revisions.Add(1))
	set := s.set.Load()
	s.reload.Unlock()
	s.reconsider(set, a.clients())
	s.notifyLoginWatchers(account)
}

// outdated reports whether the settings or the account's login rules have changed since a login was
// decided. set and revision are the settings and the value of Server.revisions at that time. The
// caller holds s.reload.
func (s *Server) outdated(set *settings, revision uint64, account string) bool {
	return s.set.Load() != set || s.account(account).revised.Load() > revision
}
