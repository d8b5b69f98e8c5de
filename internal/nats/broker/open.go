package broker

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"petiole/internal/nats/wire"
)

var (
	errHandshake     = errors.New("TLS handshake")
	errNoCertificate = errors.New("the client has no certificate")
	errNotPinned     = errors.New("the key of the client's certificate is not one of pinned_certs")
	errUserGone      = errors.New("user removed from the configuration")
	errMoved         = errors.New("user moved to another account")
)

// recordHandshake is the first byte of a TLS connection: the record type of handshake messages (RFC
// 8446, section 5.1).
const recordHandshake = 0x16

// open prepares a new connection for CONNECT: it reads the PROXY header, sends INFO and completes
// the TLS handshake, as the listener requires. It returns any protocol bytes that it has already
// read from the client.
//
// If the server has reached MaxConn (full), open skips the handshake, which would cost more than
// refusing the client. The client then gets INFO in plain text, or nothing if TLS must precede
// INFO, as with nats-server.
func (c *client) open(set *settings, full bool) (pre []byte, err error) {
	ln := c.listener(set)
	to, offered := ln.tlsOptions, ln.tls != nil
	if full && offered && to.First {
		c.raw = newDirectWriter(c.conn)
		return nil, nil
	}
	first := offered && to.First
	start := offered && !to.Optional && !full // whether TLS is to be started
	proxy := ln.proxyProtocol && !full
	switch {
	case first && to.Fallback > 0:
		if pre, err = c.peek(to.Fallback); err != nil {
			return nil, err
		}
		if proxy && len(pre) > 0 {
			proxy = false
			if pre, err = c.proxied(pre); err == nil && len(pre) == 0 {
				pre, err = c.peek(to.Fallback)
			}
			if err != nil {
				return nil, err
			}
		}
		first = len(pre) > 0
	case first && proxy:
		if pre, err = c.proxied(nil); err != nil {
			return nil, err
		}
	}
	if !first {
		if err := c.sendInfo(set, false); err != nil {
			return nil, err
		}
		if proxy {
			// Read the PROXY header only after sending INFO. A client without a proxy sends nothing
			// until it has INFO, so reading first would block.
			if pre, err = c.proxied(nil); err != nil {
				return nil, err
			}
		}
		if offered && to.Optional && !full {
			if len(pre) == 0 {
				pre, err = c.peek(to.Timeout)
			}
			if err != nil {
				return nil, err
			}
			start = len(pre) > 0 && pre[0] == recordHandshake
		}
	}
	if !first && !start {
		c.raw = newDirectWriter(c.conn)
		return pre, nil
	}
	if to.RateLimit > 0 && !c.srv.handshakes[c.kind].allow(to.RateLimit, time.Now()) {
		// The error is sent in plain text, because TLS has not started.
		c.raw = newDirectWriter(c.conn)
		c.fail(wire.ErrThrottled)
		return nil, nil
	}
	if err := c.handshake(ln, pre); err != nil {
		return nil, err
	}
	if first {
		return nil, c.sendInfo(set, true)
	}
	return nil, nil
}

func (c *client) sendInfo(set *settings, first bool) error {
	if c.foreign.Load() != nil {
		return nil // in MQTT the client speaks first
	}
	_ = c.conn.SetWriteDeadline(time.Now().Add(set.WriteDeadline))
	_, err := c.conn.Write(c.srv.infoLine(c, set, first, infoOnAccept))
	_ = c.conn.SetWriteDeadline(time.Time{})
	return err
}

// peek returns the first bytes that the client sends within d, if any.
func (c *client) peek(d time.Duration) ([]byte, error) {
	var b [16]byte
	_ = c.sock.SetReadDeadline(time.Now().Add(d))
	n, err := c.sock.Read(b[:])
	_ = c.sock.SetReadDeadline(time.Time{})
	if c.closing.Load() { // the connection is closing, and the line above may have cleared its read deadline
		return nil, errShutdown
	}
	var timeout net.Error
	if err != nil && n == 0 && (!errors.As(err, &timeout) || !timeout.Timeout()) {
		return nil, err
	}
	return b[:n], nil
}

// handshake starts TLS on the connection. pre holds the bytes that were already read.
func (c *client) handshake(ln *listener, pre []byte) error {
	sock := c.sock
	if len(pre) > 0 {
		sock = &peeked{Conn: sock, pre: pre}
	}
	tc := tls.Server(sock, ln.tls)
	ctx, cancel := context.WithTimeout(context.Background(), ln.tlsOptions.Timeout)
	defer cancel()
	if err := tc.HandshakeContext(ctx); err != nil {
		c.noteFailedHandshake(tc, err)
		return fmt.Errorf("%w: %w", errHandshake, err)
	}
	state := tc.ConnectionState()
	if certs := state.PeerCertificates; len(certs) > 0 {
		c.cert.Store(certs[0])
	}
	c.tlsState.Store(&tlsState{state.Version, state.CipherSuite, state.PeerCertificates, time.Now()})
	if err := c.checkPin(); err != nil {
		c.noteFailedHandshake(tc, err)
		return err
	}
	c.tls.Store(true)
	c.out.mu.Lock()
	c.conn = tc
	c.out.mu.Unlock()
	return nil
}

// checkPin checks the client's certificate against the currently pinned public keys, after the TLS
// handshake. This is safe during a reload: either the reload sees the finished handshake and checks
// the client itself, or checkPin already sees the reloaded keys.
func (c *client) checkPin() error {
	pins := c.listener(c.srv.set.Load()).tlsOptions.Pinned
	if len(pins) == 0 || c.tlsState.Load() == nil {
		return nil
	}
	if cert := c.cert.Load(); cert != nil {
		if sum := sha256.Sum256(cert.RawSubjectPublicKeyInfo); pins[hex.EncodeToString(sum[:])] {
			return nil
		}
	}
	return fmt.Errorf("%w: %w", errHandshake, errNotPinned)
}

// checkChain returns an error if the port's settings would now refuse the certificate of an MQTT client. As with
// nats-server, other clients keep their connections.
func (c *client) checkChain(set *settings) error {
	ln, state := c.listener(set), c.tlsState.Load()
	if c.foreign.Load() == nil || state == nil || !ln.needsCert() {
		return nil
	}
	if len(state.chain) == 0 {
		return errNoCertificate
	}
	o := x509.VerifyOptions{Roots: ln.tls.ClientCAs, Intermediates: x509.NewCertPool(), CurrentTime: state.at, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	for _, cert := range state.chain[1:] {
		o.Intermediates.AddCert(cert)
	}
	_, err := state.chain[0].Verify(o)
	return err
}

// peeked is a connection that first replays bytes that were read ahead.
type peeked struct {
	net.Conn
	pre []byte
}

// Read implements [io.Reader].
func (p *peeked) Read(b []byte) (int, error) {
	if len(p.pre) > 0 {
		n := copy(b, p.pre)
		p.pre = p.pre[n:]
		return n, nil
	}
	return p.Conn.Read(b)
}

// rate counts events per second, to enforce a rate limit.
type rate struct {
	mu    sync.Mutex
	since time.Time
	n     int
}

// allow reports whether one more event stays within the limit, and counts it.
func (r *rate) allow(limit int, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.since) >= time.Second {
		r.since, r.n = now, 0
	}
	if r.n >= limit {
		return false
	}
	r.n++
	return true
}

// InProcessConn connects a client without a network, and returns the client's end of the
// connection. The connection has no TLS. InProcessConn may be called before [Server.Start].
func (s *Server) InProcessConn() (net.Conn, error) { return s.inProcess(ConnInProcess) }

// InProcessMQTT is [Server.InProcessConn] for an MQTT client. Its connection type is [ConnMQTT].
func (s *Server) InProcessMQTT() (net.Conn, error) { return s.inProcess(ConnMQTT) }

func (s *Server) inProcess(kind string) (net.Conn, error) {
	theirs, ours := net.Pipe()
	if !s.accept(&pipe{Conn: ours}, kind) {
		_ = theirs.Close()
		return nil, ErrServerClosed
	}
	return theirs, nil
}

// pipe is the server's end of an in-process connection. Closing it loses no data, because a write
// to a pipe returns only after it was read.
type pipe struct{ net.Conn }

// CloseWrite closes the whole connection, because a pipe cannot be half-closed.
func (p *pipe) CloseWrite() error { return p.Close() }

var _ io.Closer = (*pipe)(nil)
