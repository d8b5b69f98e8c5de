package broker

import (
	"cmp"
	"errors"
	"io"
	"net/http"
	"time"

	"petiole/internal/base/network"
	"petiole/internal/nats/websocket"
	"petiole/internal/nats/wire"
)

// This file carries a client's protocol over WebSocket. The read loop decodes frames in its buffer,
// and the flusher frames what it takes from the queue. All code between them sees plain bytes.

// DefaultHandshakeTimeout is the default of [WebSocketOptions.HandshakeTimeout].
const DefaultHandshakeTimeout = 10 * time.Second

// WebSocketOptions configure the port for WebSocket. It serves NATS, and MQTT too after
// [Server.ServeMQTT].
type WebSocketOptions struct {
	ListenerOptions
	Upgrade websocket.Options // its fields MQTT, Leaf, OwnHost and Local are ignored
	// AnyOrigin admits foreign web pages even if they need no secret to log in.
	AnyOrigin bool
	// ServeLeaf, if set, takes over the connection of a leaf node, and must close it. It may block.
	ServeLeaf func(*websocket.Conn)

	Advertise        string        // "host:port" that a cluster offers to WebSocket clients in place of the listening address
	HandshakeTimeout time.Duration // time allowed for TLS and the HTTP request together; default 10 s
	PingInterval     time.Duration // 0 is Options.PingInterval

	// The cookies of these names supply the credentials that CONNECT lacks.
	JWTCookie, UserCookie, PasswordCookie, TokenCookie string
}

// wsConn is the WebSocket state of a client.
type wsConn struct {
	in       websocket.Decoder // belongs to the read loop
	cookies  connectArg        // the credentials from cookies
	page     websocket.Page
	compress bool
	spare    []seg // an empty slice for the next frames; belongs to the flusher

	// control holds the pings, pongs and close frame that follow the queue's data. They count as pending
	// bytes. It is guarded by outbound.mu.
	control []byte
}

// errHandedOver says that a connection is a leaf node's or an HTTP request's, and no longer belongs to the client.
var errHandedOver = errors.New("the connection was handed over")

// openWebSocket is [client.open] for the WebSocket port. It completes the handshakes even if the
// server is full, because the client could not read the error otherwise.
func (c *client) openWebSocket(set *settings) (full bool, err error) {
	h, err := c.upgrade(set)
	if err != nil {
		return false, err
	}
	if h.Plain != nil {
		h = c.serveHTTP(set, h)
	}
	if h == nil {
		return false, errHandedOver
	}
	s, o := c.srv, set.WebSocket
	s.mu.Lock()
	s.endUpgradeLocked(c)
	set = s.set.Load()
	switch {
	case s.closed || s.lame:
		err = errShutdown
	case h.Leaf:
		err = errHandedOver
	default:
		var ok bool
		if full, ok = s.admitLocked(c, set); !ok {
			err = wire.ErrMaxConn
		}
	}
	s.mu.Unlock()
	if errors.Is(err, errHandedOver) {
		conn := websocket.Server(c.conn, h)
		conn.LimitCompressed(maxCompressed(set.MaxPayload)) // until the login
		go o.ServeLeaf(conn)
	}
	if err != nil {
		return false, err
	}
	return full, c.startWebSocket(set, o, h)
}

// upgrade completes the handshakes of TLS and HTTP.
func (c *client) upgrade(set *settings) (*websocket.Handshake, error) {
	ln, o := c.listener(set), set.WebSocket
	_ = c.sock.SetDeadline(c.start.Add(o.HandshakeTimeout))
	if ln.tls != nil {
		if limit := ln.tlsOptions.RateLimit; limit > 0 && !c.srv.handshakes[c.kind].allow(limit, time.Now()) {
			return nil, wire.ErrThrottled
		}
		if err := c.handshake(ln, nil); err != nil {
			return nil, err
		}
	}
	return c.readRequest(set)
}

// readRequest reads the head of an HTTP request, and completes the upgrade if it asks for one.
func (c *client) readRequest(set *settings) (*websocket.Handshake, error) {
	ln, o := c.listener(set), set.WebSocket
	upgrade := o.Upgrade
	upgrade.MQTT, upgrade.Leaf = c.srv.mqtt.Load() != nil, o.ServeLeaf != nil
	h, err := websocket.Upgrade(c.conn, ln.tls != nil, &upgrade)
	if err == nil {
		_ = c.sock.SetDeadline(time.Time{})
	}
	return h, err
}

// startWebSocket begins the client's protocol after the upgrade.
func (c *client) startWebSocket(set *settings, o *WebSocketOptions, h *websocket.Handshake) error {
	ws := &wsConn{compress: h.Compression, page: h.Page, cookies: o.loginIn(h.Cookies)}
	ws.in = websocket.Decoder{Compression: h.Compression, Unmasked: h.Unmasked, BinaryOnly: h.MQTT, Ping: c.onWebSocketPing}
	info := *c.info.Load()
	info.ForwardedFor = h.ForwardedFor
	c.info.Store(&info)
	c.out.mu.Lock()
	c.ws, c.raw = ws, newDirectWriter(c.conn)
	c.out.mu.Unlock()
	if c.closing.Load() { // the connection is closing, and its read deadline may have been cleared above
		return errShutdown
	}
	if c.checkOrigin(c.srv.set.Load()) != "" { // a reload during the handshake has not seen the page
		return wire.ErrAuthorization
	}
	if h.MQTT {
		c.speakMQTT()
		c.authMu.Lock() // a reload sets c.awaiting under this lock too
		c.awaiting.Store(c.listener(c.srv.set.Load()).auth.on())
		c.authMu.Unlock()
		return nil
	}
	c.text(c.srv.infoLine(c, set, c.tls.Load(), infoOnAccept), false)
	c.flush()
	return nil
}

// confinePages keeps foreign web pages from a port that admits them without a login, or with the browser's cookies.
func (set *settings) confinePages() {
	ws := set.WebSocket
	_, open := set.listeners[ConnWebSocket].admitStranger(ConnWebSocket)
	if set.MQTT != nil && !open {
		_, open = set.listeners[ConnMQTTWS].admitStranger(ConnMQTTWS)
	}
	cookies := ws.JWTCookie+ws.PasswordCookie+ws.TokenCookie != ""
	ws.Upgrade.OwnHost = (open || cookies) && !ws.AnyOrigin
	ws.Upgrade.Local = open && network.IsLoopback(ws.Host)
}

// checkOrigin returns why the page of a WebSocket client may no longer be connected, or "".
func (c *client) checkOrigin(set *settings) string {
	c.out.mu.Lock()
	ws := c.ws
	c.out.mu.Unlock()
	if ws == nil {
		return ""
	}
	return set.WebSocket.Upgrade.CheckOrigin(ws.page)
}

// loginIn returns the credentials among a request's cookies.
func (o *WebSocketOptions) loginIn(cookies []*http.Cookie) (login connectArg) {
	for _, cookie := range cookies {
		switch cookie.Name {
		case o.JWTCookie:
			login.JWT = cookie.Value
		case o.UserCookie:
			login.User = cookie.Value
		case o.PasswordCookie:
			login.Pass = cookie.Value
		case o.TokenCookie:
			login.Token = cookie.Value
		}
	}
	return login
}

// addCookies fills in the credentials that arg lacks.
func (ws *wsConn) addCookies(arg *connectArg) {
	arg.JWT, arg.Token = cmp.Or(arg.JWT, ws.cookies.JWT), cmp.Or(arg.Token, ws.cookies.Token)
	arg.User, arg.Pass = cmp.Or(arg.User, ws.cookies.User), cmp.Or(arg.Pass, ws.cookies.Pass)
}

// decodeFrames returns a function like recv, which reads into the buffer at in.w, but that leaves only
// the frames' data there.
func (c *client) decodeFrames(in *readBuffer, recv func() (int, error)) func() (int, error) {
	d := &c.ws.in
	return func() (int, error) {
		if c.closing.Load() {
			return recv() // the read loop discards the input
		}
		d.MaxCompressed = maxCompressed(c.srv.set.Load().MaxPayload)
		if c.awaiting.Load() {
			d.MaxCompressed = min(d.MaxCompressed, maxCompressedLogin)
		}
		if !d.Buffered() {
			n, err := recv()
			if n == 0 {
				return 0, err
			}
			return d.Decode(in.buf[in.w : in.w+n]), nil // an error recurs at the next read
		}
		if in.buf == nil {
			in.grow(readSize)
		}
		n, err := d.Read(in.buf[in.w:])
		if err != nil && !errors.Is(err, io.EOF) {
			c.finish(protocolError{err}, "")
			return 0, nil
		}
		return n, err
	}
}

// maxCompressedLogin replaces maxCompressed until a client has logged in. It has room for the largest CONNECT of MQTT.
const maxCompressedLogin = 256 << 10

// maxCompressed limits one compressed WebSocket message. A client may compress several messages
// together. The limit is nats-server's, with room for one message of the largest size.
func maxCompressed(payload int) int { return max(min(8*payload, maxMaxPayload), payload+readSize) }

// maxPongs limits the bytes of pongs that wait for a client. RFC 6455 lets a server answer only the
// latest ping.
const maxPongs = 4 << 10

func (c *client) onWebSocketPing(data []byte) {
	c.out.mu.Lock()
	if !c.out.closed {
		waiting := c.ws.control
		if len(waiting) > maxPongs {
			waiting = nil
		}
		c.setControl(websocket.AppendPong(waiting, data))
	}
	c.out.mu.Unlock()
	c.flush()
}

// pingWebSocket keeps a proxy from closing an idle connection, if that is one of WebSocket. The pong proves nothing,
// because a browser also answers for a page that hangs.
func (c *client) pingWebSocket() {
	c.out.mu.Lock()
	if c.ws != nil && !c.out.closed && len(c.ws.control) == 0 {
		c.setControl(websocket.AppendPing(nil))
	}
	c.out.mu.Unlock()
	c.flush()
}

// queueClose ends the queue of a WebSocket client with a close frame. The caller holds out.mu, and
// closes the queue before it releases the lock.
func (c *client) queueClose(status websocket.Status, reason string) {
	c.setControl(websocket.AppendClose(c.ws.control, status, reason))
}

// setControl replaces the waiting control frames. The caller holds out.mu.
func (c *client) setControl(frames []byte) {
	c.out.pending += int64(len(frames) - len(c.ws.control))
	c.ws.control = frames
	c.out.room(0) // an empty segment, so that the flusher finds work
}

// CloseStatus returns the status and text of the close frame for the cause of a disconnect. They are
// nats-server's, except for violations of WebSocket itself.
func CloseStatus(why error) (websocket.Status, string) {
	if violation, ok := errors.AsType[*websocket.Error](why); ok {
		return violation.Status, violation.Reason
	}
	text := reason(why)
	var refusal *wire.Error
	switch {
	case errors.Is(why, errShutdown), errors.Is(why, ErrServerClosed), errors.Is(why, wire.ErrStale):
		return websocket.StatusGoingAway, text
	case errors.Is(why, wire.ErrMaxPayload):
		return websocket.StatusTooBig, text
	case errors.Is(why, wire.ErrParser), errors.Is(why, wire.ErrProtocol), text == "Protocol Violation":
		return websocket.StatusProtocolError, text
	case errors.As(why, &refusal):
		return websocket.StatusPolicyViolation, text
	case errors.Is(why, ErrKicked):
		return websocket.StatusInternalError, text
	}
	return websocket.StatusNormal, ""
}

// takeFrames is [client.takeQueue] for a WebSocket client. It copies the data into frames, so that a
// header never needs a write or a TLS record of its own.
func (c *client) takeFrames() []seg {
	o, ws := &c.out, c.ws
	taken, control := o.take(), ws.control
	ws.control = nil
	o.mu.Unlock()

	size := 0
	for _, s := range taken {
		size += len(s.b)
	}
	frames, data, added := ws.spare, taken, 0
	for size > 0 {
		n := min(size, websocket.MaxData)
		frame := newSlab(websocket.MaxHeader + n)
		if ws.compress {
			plain := newSlab(n)
			plain.b, data = moveBytes(plain.b, data, n)
			frame.b = websocket.AppendCompressed(frame.b, plain.b)
			plain.release()
		} else {
			frame.b, data = moveBytes(websocket.AppendHeader(frame.b, n), data, n)
		}
		frames = append(frames, seg{frame, frame.b})
		size, added = size-n, added+len(frame.b)-n
	}
	advance(data, 0) // release empty segments
	ws.spare = taken[:0]
	if len(control) > 0 {
		s := newSlab(len(control))
		frames = append(frames, seg{s, append(s.b, control...)})
	}

	o.mu.Lock()
	o.pending += int64(added)
	o.mu.Unlock()
	return frames
}

// moveBytes appends the first n bytes of segs to dst, and releases them. It returns dst and the rest
// of segs.
func moveBytes(dst []byte, segs []seg, n int) ([]byte, []seg) {
	for n > 0 {
		k := min(n, len(segs[0].b))
		dst = append(dst, segs[0].b[:k]...)
		segs, n = advance(segs, k), n-k
	}
	return dst, segs
}
