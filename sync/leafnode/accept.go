package leafnode

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/nats/access/secret"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/websocket"
	"petiole/internal/nats/wire"
)

// This file accepts leaf nodes.

const (
	// maxHandshakes bounds the connections that have not logged in yet, on the port and over
	// WebSocket each.
	maxHandshakes = 1024
	// handshakeGrace is how long such a connection is safe from newer ones of its own address.
	handshakeGrace = time.Second
	// maxName bounds each name that the peer gives, in bytes.
	maxName = 512
	// maxDenials bounds the entries of a rule that the peer sends, which each message is checked against.
	maxDenials = 4096
	// recheckTimeout bounds the check of a connected peer's login.
	recheckTimeout = 30 * time.Second
)

var (
	errNotPinned = errors.New("the key of the peer's certificate is not one of pinned_certs")
	errCrowded   = errors.New("too many connections wait for their login, and this address has the most; check who opens them")
)

func (s *Server) acceptLoop(ln net.Listener) {
	var backoff retry.Backoff
	for {
		if wait := s.broker.Settings().BeforeAccept; wait != nil {
			wait()
		}
		nc, err := ln.Accept()
		switch {
		case err == nil:
			backoff = 0
			go s.accept(nc, nil)
		case errors.Is(err, net.ErrClosed):
			return
		default: // usually the process is out of file descriptors
			pause := backoff.Next(5*time.Millisecond, time.Second)
			s.log.Error("cannot accept leaf nodes; retrying", "err", err, "retry_in", pause)
			time.Sleep(pause)
		}
	}
}

// Serve accepts a leaf node on a connection of another listener, whose TLS applies. It returns when
// the connection has ended, and closes it.
func (s *Server) Serve(nc net.Conn, via Via) { s.accept(nc, &via) }

// accept serves a connection. via is nil for this server's own port.
func (s *Server) accept(nc net.Conn, via *Via) {
	revision := s.revision.Load()
	set := s.settings.Load()
	if set.Listener == nil || !s.begin() {
		_ = nc.Close()
		return
	}
	defer s.running.Done()
	c, joined := s.newConn(s.ctx, nc), false
	handshakes := s.handshakes
	if via != nil {
		handshakes = s.handshakesVia
	}
	why := c.run(func() error {
		remove, ok := handshakes.Add(nc.RemoteAddr(), func() { c.cancel(errCrowded) })
		if !ok {
			return errCrowded
		}
		defer remove()
		err := c.accept(set, via)
		joined = err == nil
		if joined && s.revision.Load() != revision { // the rules changed before the connection was listed
			go c.login.recheck()
		}
		return err
	})
	if !joined && s.ctx.Err() == nil {
		s.logRefusal(c, why)
	}
}

// accept is the acceptor's handshake.
func (c *conn) accept(set *settings, via *Via) (err error) {
	l := set.Listener
	c.compression = l.Compression
	hello := c.s.info(c)
	hello.Nonce, hello.Compression = rand.Text(), l.Compression.mode()
	tlsTimeout, timeout := cmp.Or(l.TLSOptions.Timeout, broker.DefaultTLSTimeout), broker.DefaultAuthTimeout
	if via != nil {
		c.tls, c.about.TLS, c.about.WebSocket = via.TLS, via.TLS != nil, via.WebSocket
		if via.WebSocket {
			c.compression, hello.Compression = Compression{Mode: CompressionOff}, CompressionOff
		}
	} else if l.TLS != nil {
		hello.TLS, hello.TLSVerify, timeout = true, l.TLS.ClientAuth >= tls.RequireAnyClientCert, tlsTimeout+time.Second
	}

	first := hello.TLS && l.TLSOptions.First && (l.TLSOptions.Fallback <= 0 || c.sock.peek(l.TLSOptions.Fallback))
	if !first {
		err = c.out.write(document("INFO", hello))
	}
	if err == nil && hello.TLS {
		if !c.s.tlsRate.allow(l.TLSOptions.RateLimit) {
			return wire.ErrThrottled
		}
		err = c.secure(tls.Server(c.sock, l.TLS), tlsTimeout)
	}
	if err == nil && first {
		err = c.out.write(document("INFO", hello))
	}
	if err != nil {
		return err
	}

	stop := c.within(cmp.Or(l.AuthTimeout, timeout), wire.ErrAuthTimeout)
	defer stop()
	said, err := c.readConnect(hello)
	if err != nil {
		return err
	}
	if err := c.logIn(said, hello.Nonce); err != nil {
		return err
	}
	stop()
	if ws, ok := c.sock.Conn.(*websocket.Conn); ok {
		ws.LimitCompressed(websocket.MaxInflated)
	}
	answer := c.s.info(c)
	answer.Connected, answer.Account = true, c.about.Account
	answer.System = c.about.Account == c.s.broker.Settings().SystemAccount
	if p := c.rights.user; p != nil {
		answer.Import, answer.Export, c.responses.permission = p.Subscribe, p.Publish, p.Responses
	}
	greeting := document("INFO", answer)
	if err := c.checkPeer(l); err != nil {
		_ = c.out.write(greeting) // nats-server heeds the error only after this INFO
		return err
	}
	c.about.Spoke, c.about.Isolated, c.headers = said.Hub, set.Isolate || said.Isolate, said.Headers && hello.Headers
	c.origins = said.Origins
	c.rights.send, c.rights.receive = answer.Import.Denying(said.Deny), answer.Export
	c.send(greeting) // written only if the peer joins
	return c.s.join(c)
}

// readConnect negotiates compression if the peer asks for it, and reads CONNECT.
func (c *conn) readConnect(hello *info) (*connect, error) {
	ev, err := c.in.next()
	if err == nil && ev.Op == wire.OpInfo {
		if err = c.answerCompression(ev.Arg, hello); err == nil {
			ev, err = c.in.next()
		}
	}
	var said connect
	switch {
	case err != nil:
		return nil, err
	case ev.Op == wire.OpErr:
		return nil, newPeerError(ev.Arg)
	case ev.Op != wire.OpConnect:
		return nil, wire.ErrAuthorization
	case json.Unmarshal(ev.Arg, &said) != nil, len(said.Deny) > maxDenials:
		return nil, wire.ErrParser
	case said.Lang != "" || said.Gateway != "":
		return nil, &refusal{text: "attempted to connect to leaf node port"}
	}
	a := &c.about
	a.Name, a.ServerID, a.Cluster, a.Domain = cmp.Or(said.Name, said.ID), said.ID, said.Cluster, said.Domain
	a.Version, a.RemoteAccount = said.Version, said.Account
	return &said, a.checkNames()
}

func (i *Info) checkNames() error {
	for _, name := range []string{i.Name, i.ServerID, i.Cluster, i.Domain, i.Version, i.RemoteAccount} {
		if len(name) > maxName {
			*i = Info{ID: i.ID}
			return &refusal{text: fmt.Sprintf("a name is longer than %d bytes", maxName)}
		}
	}
	return nil
}

// answerCompression handles the INFO in which the solicitor names its mode. The solicitor takes the
// nonce from the answer.
func (c *conn) answerCompression(doc []byte, hello *info) error {
	var asked info
	if json.Unmarshal(doc, &asked) != nil {
		return wire.ErrParser
	}
	mode, err := c.compression.agree(asked.Compression)
	if err != nil || mode == CompressionOff {
		return err
	}
	c.compress(mode)
	answer := *hello
	answer.Compression = mode
	return c.out.write(document("INFO", answer))
}

// checkPeer refuses a peer that has logged in, but does not fit.
func (c *conn) checkPeer(l *Listener) error {
	if own := c.s.broker.Settings().Cluster; own != "" && own == c.about.Cluster {
		return &refusal{textSameCluster, errors.New("give one of the clusters another name")}
	}
	least, limited := parseVersion(l.MinVersion)
	if v, _ := parseVersion(c.about.Version); limited && slices.Compare(v[:], least[:]) < 0 {
		return &refusal{text: fmt.Sprintf("%s %q", textMinVersion, l.MinVersion)}
	}
	return nil
}

// login is the login of an accepted peer, which is checked again whenever the rules change.
type login struct {
	c        *conn
	admitted atomic.Pointer[broker.Admission]

	mu     sync.Mutex // held during a check
	given  broker.Login
	asked  bool // the peer has asked for isolation
	expiry *time.Timer
}

func (c *conn) logIn(said *connect, nonce string) error {
	l := &login{c: c, asked: said.Isolate, given: broker.Login{
		User: said.User, Password: said.Pass, Token: said.Token, NKey: said.NKey, JWT: said.JWT, Signature: said.Sig, Nonce: nonce,
		Name: c.about.Name, Version: said.Version, Protocol: said.Proto,
		ConnType: broker.ConnEdge, ID: c.about.ID, IP: c.about.IP, Port: c.about.Port,
	}}
	if c.about.WebSocket {
		l.given.ConnType = broker.ConnLeafWS
	}
	if c.tls != nil && len(c.tls.PeerCertificates) > 0 {
		l.given.Cert = c.tls.PeerCertificates[0]
	}
	adm, account, err := l.decide(c.ctx)
	if err != nil {
		name := secret.Claimed(cmp.Or(said.NKey, said.User), adm != nil)
		if said.User != "" && said.Pass == "" { // a URL with a token has it in the user's place
			name = secret.Redacted
		}
		return &refusal{wire.ErrAuthorization.Error(), fmt.Errorf("user %q: %w", name, err)}
	}
	c.login, c.about.Account = l, account
	if adm.User != nil {
		c.about.User, c.rights.user = cmp.Or(adm.User.Name, adm.User.NKey), adm.User.Permissions
	}
	l.apply(adm)
	return nil
}

// decide checks the login against the current settings.
func (l *login) decide(ctx context.Context) (adm *broker.Admission, account string, err error) {
	set := l.c.s.settings.Load()
	if set.Listener == nil {
		return nil, "", errReconfigured
	}
	if cert, pins := l.given.Cert, set.Listener.TLSOptions.Pinned; len(pins) > 0 && !l.c.about.WebSocket {
		if cert == nil {
			return nil, "", errNotPinned
		}
		if sum := sha256.Sum256(cert.RawSubjectPublicKeyInfo); !pins[hex.EncodeToString(sum[:])] {
			return nil, "", errNotPinned
		}
	}
	l.given.Admitted = l.admitted.Load()
	if adm, err = l.c.s.broker.AdmitLeaf(ctx, set.logins, &l.given, l.c.tls); err != nil {
		return adm, "", err // adm is set if the user exists
	}
	if adm.User != nil {
		account = adm.User.Account
	}
	if account == "" && (adm.User == nil || len(set.Listener.Users) > 0) {
		account = set.Listener.Account
	}
	return adm, cmp.Or(account, broker.GlobalAccount), nil
}

func (l *login) apply(adm *broker.Admission) {
	l.admitted.Store(adm)
	if l.expiry != nil {
		l.expiry.Stop()
	}
	if !adm.Expires.IsZero() {
		expiry := time.AfterFunc(time.Until(adm.Expires), l.checkExpiry)
		context.AfterFunc(l.c.ctx, func() { expiry.Stop() })
		l.expiry = expiry
	}
}

// checkExpiry ends the connection if the login has expired. l may be nil.
func (l *login) checkExpiry() {
	if l == nil {
		return
	}
	if end := l.admitted.Load().Expires; !end.IsZero() && !time.Now().Before(end) {
		l.c.cancel(wire.ErrExpired)
	}
}

// recheck ends the connection if the login is no longer valid. It also does if the account, the
// permissions or other terms of the handshake have changed.
func (l *login) recheck() {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.c
	ctx, cancel := context.WithTimeout(c.ctx, recheckTimeout)
	defer cancel()
	adm, account, err := l.decide(ctx)
	if err != nil {
		told := wire.ErrAuthorization
		errors.As(err, &told)
		c.cancel(&refusal{told.Error(), err})
		return
	}
	var now *broker.Permissions
	if adm.User != nil {
		now = adm.User.Permissions
	}
	if account != c.about.Account || !reflect.DeepEqual(now, c.rights.user) || !l.fits(c.s.settings.Load()) {
		c.cancel(errReconfigured)
		return
	}
	l.apply(adm)
}

// fits reports whether a handshake under set would accept the peer's version and TLS, and isolate it alike.
func (l *login) fits(set *settings) bool {
	c := l.c
	if set.Listener == nil || c.checkPeer(set.Listener) != nil || c.about.Isolated != (set.Isolate || l.asked) {
		return false
	}
	return c.about.WebSocket || satisfies(c.tls, set.Listener.TLS, c.about.Start)
}

// satisfies reports whether a TLS server with the configuration want would have accepted the connection
// at the given time. have and want are nil without TLS.
func satisfies(have *tls.ConnectionState, want *tls.Config, at time.Time) bool {
	switch {
	case want == nil:
		return true
	case have == nil, have.Version < want.MinVersion:
		return false
	case want.ClientAuth != tls.RequireAndVerifyClientCert:
		return true
	case len(have.PeerCertificates) == 0:
		return false
	}
	o := x509.VerifyOptions{Roots: want.ClientCAs, Intermediates: x509.NewCertPool(), CurrentTime: at, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	for _, cert := range have.PeerCertificates[1:] {
		o.Intermediates.AddCert(cert)
	}
	_, err := have.PeerCertificates[0].Verify(o)
	return err == nil
}

// rate counts events per second.
type rate struct {
	mu    sync.Mutex
	since time.Time
	n     int
}

// allow reports whether one more event stays within the limit, and counts it. 0 is no limit.
func (r *rate) allow(limit int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.since) >= time.Second {
		r.since, r.n = time.Now(), 0
	}
	r.n++
	return limit <= 0 || r.n <= limit
}
