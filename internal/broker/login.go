package broker

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"time"

	"petiole/internal/wire"
)

// Login is what a client that wants to log in says and shows. Nothing of it is proven.
type Login struct {
	User, Password, Token string
	NKey, JWT             string
	Signature             string // of Nonce; see [Login.Signed]
	Nonce                 string // of INFO
	Name, Lang, Version   string
	Protocol              int

	Cert     *x509.Certificate // that the client has shown; nil: none
	ConnType string            // ConnStandard or ConnInProcess
	ID       uint64            // as in [ClientInfo]
	IP       string            // empty if there is none
	Port     int

	// Admitted is what has been decided about the client before, which is connected and
	// asked for again; nil: it is new.
	Admitted *Admission

	srv *Server
	c   *client // nil: it is no client
	ln  *listener
	id  *identity
}

// Server returns the server that the client wants to log in to.
func (l *Login) Server() *Server { return l.srv }

// Timeout returns how long a login may take.
func (l *Login) Timeout() time.Duration { return l.ln.authTimeout }

// Signed reports whether the client has signed the nonce with the nkey of that public key.
func (l *Login) Signed(key string) bool { return signedBy(key, l.Signature, l.Nonce) }

// Listed returns what [Options.Users], AuthToken and NoAuthUser say about the client. Where
// they say who it claims to be, and it has not proven that, there is an admission beside the
// error.
func (l *Login) Listed() (*Admission, error) { return l.ln.auth.listed(l.id) }

// TLS returns the state of the connection's TLS; nil if it has none.
func (l *Login) TLS() *tls.ConnectionState {
	if l.c == nil {
		return nil
	}
	l.c.out.mu.Lock()
	conn, ok := l.c.conn.(*tls.Conn)
	l.c.out.mu.Unlock()
	if !ok {
		return nil
	}
	state := conn.ConnectionState()
	return &state
}

// Admission says as whom a client is let in, and until when. It does not change.
type Admission struct {
	// User is whom the client counts as: Name or NKey, Account and Permissions. Nil is nobody in
	// particular, in [GlobalAccount], who may do anything.
	User    *User
	Expires time.Time // ends the connection; zero: never

	// Limits beside those of server and account, as in [AccountOptions].
	MaxSubs, MaxPayload int

	// What INFO, CONNZ and events tell of the user.
	Label  string   // a name for people
	Tags   []string // as in its JWT
	Issuer string   // the key that has signed for it
	JWT    string
	Bearer bool // who sees the JWT could log in with it: it is not shown

	// Source is for [Options.Admit] to find again in [Login.Admitted].
	Source any
}

// ErrNotAuthorized is why a client is not let in, or no longer. Whatever else an
// [Options.Admit] returns is for the log only.
var ErrNotAuthorized = errors.New("credentials are missing or wrong")

// Errors that a client is told which was let in before. Who comes anew learns as little as
// from any other error.
var (
	ErrExpired        error = wire.ErrExpired
	ErrAccountExpired error = wire.ErrAccountExpired
	ErrRevoked        error = wire.ErrRevoked
)

// decide finds out about a client's credentials. It may take as long as Options.Admit does,
// so that no lock of the broker may be held.
func (c *client) decide(set *settings, id *identity, before *Admission) (*Admission, error) {
	if set.Admit == nil {
		return c.listener(set).auth.listed(id)
	}
	info := c.info.Load()
	arg := id.arg
	l := &Login{
		User: arg.User, Password: arg.Pass, Token: arg.Token, NKey: arg.NKey, JWT: arg.JWT, Signature: arg.Sig, Nonce: id.nonce,
		Name: arg.Name, Lang: arg.Lang, Version: arg.Version, Protocol: arg.Protocol,
		Cert: id.cert, ConnType: id.kind, ID: info.ID, IP: info.IP, Port: info.Port, Admitted: before, srv: c.srv, c: c, ln: c.listener(set), id: id,
	}
	adm, err := set.Admit(c.context(), l)
	if err == nil && adm == nil {
		err = ErrNotAuthorized
	}
	return adm, err
}

// await is decide on the client's read loop, which goes on reading: a client that leaves
// meanwhile is not decided about. rest is what it has sent that is not processed yet.
func (c *client) await(set *settings, id *identity, rest []byte) (adm *Admission, err error) {
	if set.Admit == nil {
		return c.decide(set, id, nil)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		adm, err = c.decide(set, id, nil)
		_ = c.sock.SetReadDeadline(time.Unix(1, 0)) // ends the read below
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
		// Who has ended its sending side only may still have sent what is to be served.
		if !errors.Is(readErr, io.EOF) || onlyPings(rest) && onlyPings(c.ahead) {
			c.disconnect(readErr)
		}
		break
	}
	<-done
	_ = c.sock.SetReadDeadline(time.Time{})
	if c.closing.Load() { // that deadline was to stay
		_ = c.sock.SetReadDeadline(time.Now().Add(lingerTime))
	}
	return adm, err
}

// maxAhead is how many octets are read while it is decided about a client. Clients wait
// for the answer to their first PING before they send more.
const maxAhead = 16 << 10

// onlyPings reports whether there is nothing in what a client has sent but PINGs.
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

// until has the connection end when the admission expires.
func (c *client) until(adm *Admission) {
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

// expire ends the connection if its admission has expired, and reports that. It is asked
// with each PING, too, for the clock may have been set.
func (c *client) expire() bool {
	adm := c.info.Load().Admission
	if adm == nil || adm.Expires.IsZero() || time.Now().Before(adm.Expires) {
		return false
	}
	c.fail(wire.ErrExpired)
	return true
}

// reconsiderers is how many clients are decided about at a time that are connected.
const reconsiderers = 32

// reconsider has Options.Admit decide again about clients, in the background: it may take
// long.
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

// Reconsider asks Options.Admit again about the clients of an account, after something has
// changed that it decides by. Who logs in at the same time is decided about by what holds
// now. It does not wait for the answers.
func (s *Server) Reconsider(account string) {
	a := s.account(account)
	s.reload.Lock()
	a.revised.Store(s.revisions.Add(1))
	set := s.set.Load()
	s.reload.Unlock()
	s.reconsider(set, a.clients())
	s.tellWatchers(account)
}

// outdated reports whether what was decided with set about a client of the account may not
// hold any more, as something has changed since the given revision. The caller holds s.reload.
func (s *Server) outdated(set *settings, revision uint64, account string) bool {
	return s.set.Load() != set || s.account(account).revised.Load() > revision
}
