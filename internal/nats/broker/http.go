package broker

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"time"

	"petiole/internal/nats/httpapi"
	"petiole/internal/nats/websocket"
)

// A plain HTTP request on the WebSocket port gets a client of its own, which speaks NATS over a pipe.
// The client of the socket only reads the requests' heads, and never logs in. So each request has a login of its own.

// httpPipe is the server's end of such a pipe. It has the addresses and the TLS state of the HTTP connection.
type httpPipe struct {
	pipe
	outer        *client
	forwardedFor string

	mu       sync.Mutex
	answered bool // the HTTP connection may belong to the next request
}

func (p *httpPipe) RemoteAddr() net.Addr { return p.outer.sock.RemoteAddr() }
func (p *httpPipe) LocalAddr() net.Addr  { return p.outer.sock.LocalAddr() }

// CloseWrite is called when the server ends the client, as at a stop. It also ends the wait for a request's body.
func (p *httpPipe) CloseWrite() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.answered {
		_ = p.outer.sock.SetReadDeadline(time.Now().Add(lingerTime))
	}
	return p.Close()
}

func (p *httpPipe) endRequest() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.answered = true
}

// serveHTTP answers the request of h, and those that follow on its connection. It returns the handshake of a request
// for an upgrade, which a proxy may send there. Otherwise it closes the connection, and returns nil.
//
// The connection counts among those before their upgrade, except from a request's login to its response. That bounds
// the heads that strangers keep in memory, and the connections that are kept.
func (c *client) serveHTTP(set *settings, h *websocket.Handshake) *websocket.Handshake {
	for h != nil && c.answerHTTP(set, h) {
		h = c.nextRequest(set)
		if h != nil && h.Plain == nil {
			return h
		}
	}
	_ = c.conn.Close()
	c.endUpgrade()
	return nil
}

func (c *client) endUpgrade() {
	c.srv.mu.Lock()
	defer c.srv.mu.Unlock()
	c.srv.endUpgradeLocked(c)
}

// nextRequest returns nil if none comes in time. A reload ends the wait, because the connection's TLS may be outdated.
func (c *client) nextRequest(set *settings) *websocket.Handshake {
	s := c.srv
	_ = c.sock.SetDeadline(time.Now().Add(set.WebSocket.HandshakeTimeout))
	s.mu.Lock()
	waits := !s.closed && !s.lame && s.awaitUpgradeLocked(c)
	s.mu.Unlock()
	if !waits {
		return nil
	}
	stop := context.AfterFunc(set.inForce, func() { _ = c.sock.Close() })
	h, err := c.readRequest(set)
	if inForce := stop(); err != nil || !inForce {
		return nil
	}
	return h
}

// answerHTTP answers the request of h, and reports whether the connection can take another.
func (c *client) answerHTTP(set *settings, h *websocket.Handshake) (kept bool) {
	s, o := c.srv, set.WebSocket
	p := &httpPipe{outer: c, forwardedFor: h.ForwardedFor}
	defer p.endRequest()
	connect := func() (theirs net.Conn) {
		theirs, p.Conn = net.Pipe()
		s.accept(p, ConnWebSocket) // a refusal closes the pipe
		return theirs
	}
	cookies := o.loginIn(h.Cookies)
	return httpapi.Serve(c.conn, h.Plain, &httpapi.Options{
		Connect:     connect,
		LoggedIn:    c.endUpgrade,
		Input:       h.Input,
		Bodies:      &s.httpBodies,
		Cookies:     httpapi.Login{User: cookies.User, Password: cookies.Pass, Token: cookies.Token, JWT: cookies.JWT},
		MaxPayload:  set.MaxPayload,
		BodyTimeout: o.HandshakeTimeout,
		Headers:     o.Upgrade.Headers,
	})
}

// inherit gives the client of the pipe what the handshakes of the HTTP connection have established.
func (p *httpPipe) inherit(c *client, info *ClientInfo) {
	info.ForwardedFor = p.forwardedFor
	c.tls.Store(p.outer.tls.Load())
	c.tlsState.Store(p.outer.tlsState.Load())
	c.cert.Store(p.outer.cert.Load())
}

// awaitsUpgrade reports whether c begins with the handshakes of the WebSocket port.
func (c *client) awaitsUpgrade() bool {
	_, piped := c.sock.(*httpPipe)
	return c.kind == ConnWebSocket && !piped
}

// tlsConn returns the TLS connection over which the client has come, if any.
func (c *client) tlsConn() (*tls.Conn, bool) {
	if p, ok := c.sock.(*httpPipe); ok {
		c = p.outer
	}
	c.out.mu.Lock()
	defer c.out.mu.Unlock()
	conn, ok := c.conn.(*tls.Conn)
	return conn, ok
}
