package websocket

import (
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// MaxInflated limits a compressed message that a [Conn] reads. nats-server may compress all its
	// pending output as one message, which is 64 MiB by default.
	MaxInflated = 65 << 20
	pongTimeout = 10 * time.Second
	// closeTimeout is how long Close waits to send the close frame.
	closeTimeout = 50 * time.Millisecond
)

// Conn is the byte stream inside a WebSocket, at either end. As with TLS, a write that has failed or
// timed out makes all later writes fail.
type Conn struct {
	net.Conn
	in             Decoder
	compress, mask bool

	deadline atomic.Pointer[time.Time] // the caller's write deadline
	pong     atomic.Pointer[[]byte]    // the data of a ping that is not answered yet
	farewell atomic.Pointer[[]byte]    // the close frame, if it is not that of a normal end

	mu    sync.Mutex // held while writing
	frame []byte
	err   error
}

// Server returns the server's end of conn, after [Upgrade] has returned h.
func Server(conn net.Conn, h *Handshake) *Conn {
	return newConn(conn, h.Compression, h.Unmasked, false)
}

func newConn(conn net.Conn, compress, readsUnmasked, mask bool) *Conn {
	c := &Conn{Conn: conn, compress: compress, mask: mask}
	c.in = Decoder{Compression: compress, Unmasked: readsUnmasked, MaxCompressed: MaxInflated, Ping: c.onPing}
	c.deadline.Store(&time.Time{})
	return c
}

// LimitCompressed replaces [MaxInflated] for this connection. Do not call it during a Read.
func (c *Conn) LimitCompressed(n int) { c.in.MaxCompressed = n }

// SetCloseStatus sets what Close reports to the peer.
func (c *Conn) SetCloseStatus(status Status, reason string) {
	c.farewell.Store(new(AppendClose(nil, status, reason)))
}

// TLS returns the state of the TLS connection that carries the WebSocket, or nil.
func (c *Conn) TLS() *tls.ConnectionState {
	if tc, ok := c.Conn.(*tls.Conn); ok {
		return new(tc.ConnectionState())
	}
	return nil
}

// Read implements [net.Conn].
func (c *Conn) Read(p []byte) (n int, err error) {
	for n == 0 && err == nil && len(p) > 0 {
		if c.in.Buffered() {
			n, err = c.in.Read(p)
		} else if n, err = c.Conn.Read(p); n > 0 {
			n, err = c.in.Decode(p[:n]), nil // an error recurs at the next read
		}
	}
	return n, err
}

// Write implements [net.Conn].
func (c *Conn) Write(p []byte) (n int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for n < len(p) {
		data := p[n:min(len(p), n+MaxData)]
		if c.compress {
			c.frame = AppendCompressed(c.frame[:0], data)
		} else {
			c.frame = append(AppendHeader(c.frame[:0], len(data)), data...)
		}
		if c.send() != nil {
			break
		}
		n += len(data)
		c.sendPong()
	}
	return n, c.err
}

// send writes c.frame, masked if this end must mask. The caller holds c.mu.
func (c *Conn) send() error {
	if c.err != nil {
		return c.err
	}
	if c.mask {
		header := 2
		if c.frame[1] == length16 {
			header = MaxHeader
		}
		c.frame[1] |= bitMasked
		c.frame = append(c.frame, 0, 0, 0, 0)
		key, data := c.frame[header:header+4], c.frame[header+4:]
		copy(data, c.frame[header:])
		_, _ = rand.Read(key) // never fails
		masker := Decoder{mask: binary.LittleEndian.Uint32(key)}
		masker.unmask(data, data)
	}
	_, c.err = c.Conn.Write(c.frame)
	return c.err
}

// onPing answers a ping. It leaves the answer to a write that is in progress, because the peer may
// not read until its own output has been read.
func (c *Conn) onPing(data []byte) {
	c.pong.Store(new(append([]byte{}, data...)))
	if c.mu.TryLock() {
		defer c.mu.Unlock()
		_ = c.Conn.SetWriteDeadline(time.Now().Add(pongTimeout))
		c.sendPong()
		_ = c.Conn.SetWriteDeadline(*c.deadline.Load())
	}
}

// sendPong answers the latest ping, if one waits. The caller holds c.mu.
func (c *Conn) sendPong() {
	if data := c.pong.Swap(nil); data != nil {
		c.frame = AppendPong(c.frame[:0], *data)
		_ = c.send() // the next Write returns the error
	}
}

// SetWriteDeadline implements [net.Conn].
func (c *Conn) SetWriteDeadline(t time.Time) error {
	c.deadline.Store(&t)
	return c.Conn.SetWriteDeadline(t)
}

// SetDeadline implements [net.Conn].
func (c *Conn) SetDeadline(t time.Time) error {
	c.deadline.Store(&t)
	return c.Conn.SetDeadline(t)
}

// Close sends a close frame unless a write is in progress, and closes the socket.
func (c *Conn) Close() error {
	if c.mu.TryLock() {
		_ = c.Conn.SetWriteDeadline(time.Now().Add(closeTimeout))
		c.frame = AppendClose(c.frame[:0], StatusNormal, "")
		if frame := c.farewell.Load(); frame != nil {
			c.frame = append(c.frame[:0], *frame...)
		}
		_ = c.send() // the peer sees the end of the connection in any case
		c.mu.Unlock()
	}
	if tc, ok := c.Conn.(*tls.Conn); ok { // closing TLS would wait for a peer that does not read
		return tc.NetConn().Close()
	}
	return c.Conn.Close()
}
