package broker

import (
	"crypto/tls"
	"net"
	"time"

	"petiole/internal/protocol/httpapi"
	"petiole/internal/protocol/websocket"
)

// A plain HTTP request on the WebSocket port gets a client of its own, which speaks NATS over a pipe.
// The client of the socket has only read the request's head, and never logs in.

// httpPipe is the server's end of such a pipe. It has the addresses and the TLS state of the HTTP connection.
type httpPipe struct {
	pipe
	outer        *client
	forwardedFor string
}

func (p *httpPipe) RemoteAddr() net.Addr { return p.outer.sock.RemoteAddr() }
func (p *httpPipe) LocalAddr() net.Addr  { return p.outer.sock.LocalAddr() }

// CloseWrite is called when the server ends the client, as at a stop. It also ends the wait for a request's body.
func (p *httpPipe) CloseWrite() error {
	_ = p.outer.sock.SetReadDeadline(time.Now().Add(lingerTime))
	return p.Close()
}

// serveHTTP answers the request of h, and closes the connection. That counts among those before their upgrade
// until its client has logged in, which bounds the heads that strangers keep in memory.
func (c *client) serveHTTP(set *settings, h *websocket.Handshake) {
	s, o := c.srv, set.WebSocket
	endUpgrade := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.endUpgradeLocked(c)
	}
	connect := func() net.Conn {
		theirs, ours := net.Pipe()
		s.accept(&httpPipe{pipe{ours}, c, h.ForwardedFor}, ConnWebSocket) // a refusal closes the pipe
		return theirs
	}
	cookies := o.loginIn(h.Cookies)
	httpapi.Serve(c.conn, h.Plain, &httpapi.Options{
		Connect:     connect,
		LoggedIn:    endUpgrade,
		Input:       h.Input,
		Bodies:      &s.httpBodies,
		Cookies:     httpapi.Login{User: cookies.User, Password: cookies.Pass, Token: cookies.Token, JWT: cookies.JWT},
		MaxPayload:  set.MaxPayload,
		BodyTimeout: o.HandshakeTimeout,
		Headers:     o.Upgrade.Headers,
	})
	_ = c.conn.Close()
	endUpgrade()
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
