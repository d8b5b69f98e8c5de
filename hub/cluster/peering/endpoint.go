package peering

import (
	"cmp"
	"context"
	"crypto/subtle"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"petiole/internal/base/network"
	"petiole/internal/base/retry"
	"petiole/internal/nats/access/pending"
	"petiole/internal/nats/access/secret"
)

// Route is the address and login of another node.
type Route struct {
	Addr           string // "host:port"
	User, Password string // if empty, this node presents the login that it requires of other nodes
}

// Timing holds intervals and timeouts. Zero fields take their defaults.
type Timing struct {
	Beat      time.Duration // the heartbeat interval; default 1 s
	Silence   time.Duration // how long a node may be silent before it counts as down; default 5 s; see also Grace
	Handshake time.Duration // the timeout for connecting; default 5 s
	Retry     time.Duration // the delay before redialling after a refusal; default 1 s; after other failures it is a quarter of this
	Forget    time.Duration // how long a discovered address is dialled without success before it is forgotten; default 1 min
}

// Pause returns how long to wait after an attempt to connect has ended with err.
func (t Timing) Pause(err error) time.Duration {
	if r, ok := errors.AsType[*Refusal](err); ok && r.Code == "" {
		return t.Retry
	}
	return t.Retry / 4
}

// maxPause is the longest write deadline that Grace takes into account, so that the connection to a
// dead node is closed eventually.
const maxPause = time.Minute

// Grace returns how much longer than Silence a silent connection is kept, so that it survives if
// the peer pauses for as long as the write deadline. The result allows for the last heartbeat
// having come one Beat before the pause.
func (t Timing) Grace(deadline time.Duration) time.Duration {
	return min(deadline, maxPause) + t.Beat - t.Silence
}

// Endpoint listens, dials and performs the handshake.
type Endpoint struct {
	// Block is the configuration block that the endpoint belongs to: "cluster" or "gateway".
	Block          string
	Network        network.Network // nil: the system's
	Advertise      string
	User, Password string             // the initial login; see SetLogin
	TLS            func() *tls.Config // nil: plain TCP
	Timing         Timing
	Log            *slog.Logger

	ln    net.Listener
	login *atomic.Pointer[login]
}

// login is what other nodes must currently present.
type login struct {
	User, Password string

	valid  context.Context // ends when another login replaces this one
	revoke context.CancelFunc
}

// WithDefaults returns e with its empty fields filled in.
func (e Endpoint) WithDefaults() *Endpoint {
	t := &e.Timing
	t.Beat, t.Retry, t.Forget = cmp.Or(t.Beat, time.Second), cmp.Or(t.Retry, time.Second), cmp.Or(t.Forget, time.Minute)
	t.Silence, t.Handshake = cmp.Or(t.Silence, 5*time.Second), cmp.Or(t.Handshake, 5*time.Second)
	e.Network = network.Or(e.Network)
	if e.Log == nil {
		e.Log = slog.New(slog.DiscardHandler)
	}
	e.login = new(atomic.Pointer[login])
	e.SetLogin(e.User, e.Password)
	return &e
}

// SetLogin replaces the login that other nodes must present. If the new one may exclude a node, it
// closes all accepted connections, and reports that. Calls must not overlap.
func (e *Endpoint) SetLogin(user, password string) (revoked bool) {
	old, next := e.login.Load(), &login{User: user, Password: password}
	if old != nil && (user+password == "" || user == old.User && password == old.Password) {
		next.valid, next.revoke = old.valid, old.revoke
		e.login.Store(next)
		return false
	}
	next.valid, next.revoke = context.WithCancel(context.Background())
	e.login.Store(next)
	if old != nil {
		old.revoke()
	}
	return old != nil
}

// Listen opens the listener. The caller must call Accept next.
func (e *Endpoint) Listen(addr string) (err error) {
	if e.ln, err = e.Network.Listen(addr); errors.Is(err, syscall.EADDRINUSE) {
		err = fmt.Errorf("address already in use; stop the process that uses it or set another port: %w", err)
	}
	return err
}

// Addr returns the address listened on, or nil.
func (e *Endpoint) Addr() net.Addr {
	if e.ln == nil {
		return nil
	}
	return e.ln.Addr()
}

// Advertised returns the address that is announced to other nodes.
func (e *Endpoint) Advertised() string {
	if e.Advertise == "" {
		return e.Addr().String()
	}
	if _, _, err := net.SplitHostPort(e.Advertise); err == nil {
		return e.Advertise
	}
	_, port, _ := net.SplitHostPort(e.Addr().String())
	return net.JoinHostPort(e.Advertise, port)
}

// Authenticate checks the credentials in another node's handshake frame, and then erases the
// password in h.
func (e *Endpoint) Authenticate(h *Hello) error {
	given, want := h.Password, e.login.Load()
	h.Password = ""
	if want.User == "" && want.Password == "" {
		return nil
	}
	user := subtle.ConstantTimeCompare([]byte(h.User), []byte(want.User)) == 1
	if !secret.Matches(want.Password, given) || !user {
		return Refuse("user or password is wrong: they have to match `%s { authorization }` of the node that is dialled", e.Block)
	}
	return nil
}

// Admit decides whether to accept an incoming connection. To accept, it returns this node's
// handshake frame and a function that then serves and closes the connection. To refuse, it returns
// an error.
type Admit func(c *Conn, h *Hello) (answer Hello, serve func(), err error)

// maxHandshakes limits the incoming handshakes in progress. When it is reached, a new connection
// closes the oldest one.
const maxHandshakes = 256

// Accept accepts connections until ctx ends. Then it closes the listener and waits for their
// goroutines.
func (e *Endpoint) Accept(ctx context.Context, admit Admit) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		<-ctx.Done()
		_ = e.ln.Close()
	})
	handshakes := pending.NewSet(maxHandshakes, 0)
	for {
		raw, err := e.ln.Accept()
		if err != nil {
			if errors.Is(err, net.ErrClosed) || ctx.Err() != nil {
				return
			}
			e.Log.Error("other nodes cannot be accepted for the moment; check the limit of open files", "listener", e.Block, "err", err)
			retry.Sleep(ctx, e.Timing.Retry)
			continue
		}
		done, _ := handshakes.Add(raw.RemoteAddr(), func() { _ = raw.Close() }) // the second result can be ignored, because this set always admits a new connection
		wg.Go(func() {
			defer context.AfterFunc(e.login.Load().valid, func() { _ = raw.Close() })()
			serve := e.greet(ctx, raw, admit)
			done()
			serve()
		})
	}
}

// greet performs the handshake on an incoming connection, and returns the function that serves or
// closes it.
func (e *Endpoint) greet(ctx context.Context, raw net.Conn, admit Admit) (serve func()) {
	conn := raw
	if e.TLS != nil {
		conn = tls.Server(raw, e.TLS())
	}
	c := newConn(raw, conn)
	ctx, cancel := context.WithTimeout(ctx, e.Timing.Handshake)
	defer cancel()
	defer context.AfterFunc(ctx, c.Close)()
	var answer Hello
	h, err := c.readHello(e.Block)
	if err == nil {
		answer, serve, err = admit(c, h)
	}
	if r, ok := errors.AsType[*Refusal](err); ok {
		if r.Code == "" {
			e.Log.Warn("a node is refused", "listener", e.Block, "addr", c.Remote(), "reason", r.Text)
		}
		_, _ = conn.Write(AppendJSON(nil, typeRefusal, r)) // a write error is ignored, because the connection is closed anyway
	}
	if err != nil {
		return c.Close
	}
	if e.writeHello(c, answer) != nil {
		c.Close() // the function serve is still returned: it finds the connection closed, and cleans up
	}
	return serve
}

func (e *Endpoint) writeHello(c *Conn, h Hello) error {
	h.Version, h.Oldest, h.Block, h.Addr = version, oldest, e.Block, e.Advertised()
	_, err := c.conn.Write(AppendJSON(nil, typeHello, h))
	return err
}

// Target describes how to dial a node.
type Target struct {
	Route                    // the host in Route.Addr is the name that the node's certificate must have
	At    string             // the address to dial, if it is not the route's
	TLS   func() *tls.Config // nil means that Endpoint.TLS is used
	alias string             // another address whose host name is also accepted in the certificate
}

// Discovered returns how to dial an address that was learned from another node. The result has the
// credentials of the first configured route, because this node may know its own password only as a
// hash. If addr is an IP address, a certificate for that route's host name is accepted too.
func Discovered(addr string, configured []Route) (to Target) {
	if len(configured) > 0 {
		to.Route = configured[0]
		if HasHostName(to.Addr) && !HasHostName(addr) {
			to.alias = to.Addr
		}
	}
	to.Addr = addr
	return to
}

// HasHostName reports whether "host:port" has a name instead of an IP address.
func HasHostName(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	return err == nil && net.ParseIP(host) == nil
}

// Dial connects to a node and exchanges hellos.
func (e *Endpoint) Dial(ctx context.Context, to Target, h Hello) (*Conn, *Hello, error) {
	c, peer, err := e.dial(ctx, to, h)
	if _, misnamed := errors.AsType[x509.HostnameError](err); misnamed && to.alias != "" {
		to.At, to.Addr = to.Addr, to.alias
		return e.dial(ctx, to, h)
	}
	return c, peer, err
}

func (e *Endpoint) dial(ctx context.Context, to Target, h Hello) (*Conn, *Hello, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, e.Timing.Handshake, fmt.Errorf("no answer within %v", e.Timing.Handshake))
	defer cancel()
	began := time.Now()
	raw, err := e.Network.Dial(ctx, cmp.Or(to.At, to.Addr))
	if err != nil {
		return nil, nil, err
	}
	rtt := time.Since(began)
	c := newConn(raw, e.secure(raw, to))
	c.measured(rtt)
	stop := context.AfterFunc(ctx, c.Close)
	h.User, h.Password = to.User, to.Password
	if to.User == "" && to.Password == "" {
		own := e.login.Load()
		h.User, h.Password = own.User, own.Password
	}
	var peer *Hello
	if err = e.writeHello(c, h); err == nil {
		peer, err = c.readHello(e.Block)
	}
	switch _, refused := errors.AsType[*Refusal](err); {
	case !stop():
		err = context.Cause(ctx)
	case err != nil && !refused:
		err = fmt.Errorf("%w; check that this is the %s port of a hub, and that `tls` fits at both ends", err, e.Block)
	case err == nil && peer.ID == h.ID: // the node has reached itself; even without a listener, TCP can connect a port to itself
		err = errors.New("no node listens there")
	}
	if err != nil {
		c.Close()
		return nil, nil, err
	}
	return c, peer, nil
}

// secure adds TLS to an outgoing connection, if it is configured.
func (e *Endpoint) secure(raw net.Conn, to Target) net.Conn {
	if to.TLS == nil {
		to.TLS = e.TLS
	}
	if to.TLS == nil {
		return raw
	}
	config := to.TLS().Clone()
	if config.ServerName == "" {
		config.ServerName, _, _ = net.SplitHostPort(to.Addr) // the error is ignored here, because a malformed address makes the TLS handshake fail
	}
	return tls.Client(raw, config)
}
