// Package tcp carries the link over TLS on TCP, for networks that block UDP. All lanes share the one
// byte stream, in segments; see segment.go.
package tcp

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"time"

	"petiole/internal/base/network"
	"petiole/sync/frame"
	"petiole/sync/transport"
)

// Transport implements [transport.Transport]. The zero value uses the system's sockets.
type Transport struct {
	Network network.Network // nil: the system's
	// Count is called with an estimate of the bytes that dialed connections take on the wire,
	// including IP headers and failed attempts. It may be nil.
	Count func(sent, received int)
	// Small makes new connections use small packets in both directions, for a path that drops large
	// ones and does not say so. It works only on Linux.
	Small atomic.Bool
}

// CanBeSmall reports whether [Transport.Small] works on this system.
func CanBeSmall() bool { return limitSegments != nil }

// Dial implements [transport.Transport].
func (c *Transport) Dial(ctx context.Context, addr netip.AddrPort, o transport.Options) (transport.Conn, error) {
	sock, err := c.Open(ctx, netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port()).String())
	if err != nil {
		return nil, err
	}
	return Client(ctx, sock, o)
}

// Open makes a TCP connection to "host:port", for [Client]. In between, the caller may ask a proxy
// for a tunnel, or wait for another transport.
func (c *Transport) Open(ctx context.Context, addr string) (sock net.Conn, err error) {
	began, size := time.Now(), packet
	via := network.Quiet(c.Network, nil) // the link has its own pings, and the system's would cost more than they do
	if c.Small.Load() && CanBeSmall() {
		via, size = network.Quiet(c.Network, limitSegments), smallPacket
	}
	sock, err = via.Dial(ctx, addr)
	if c.Count != nil {
		c.Count(openingCost(time.Since(began), err))
	}
	if err != nil {
		return nil, err
	}
	if c.Count != nil {
		sock = newMetered(sock, c.Count, size)
	}
	return sock, nil
}

// ErrForeign says that the peer does not speak the link's protocol.
var ErrForeign = errors.New("the answer is not from a petiole hub")

// Client runs the TLS handshake on sock, and closes sock if that fails. It ignores o.Answered.
func Client(ctx context.Context, sock net.Conn, o transport.Options) (transport.Conn, error) {
	conf := o.TLS.Clone()
	var untrusted error
	conf.VerifyConnection = func(cs tls.ConnectionState) error {
		if cs.NegotiatedProtocol != frame.ALPN { // check this first: a web server's certificate is no wrong certificate of a hub
			return errors.New("another TLS server answers")
		}
		if o.TLS.VerifyConnection != nil {
			untrusted = o.TLS.VerifyConnection(cs)
		}
		return untrusted
	}
	c := newConn(sock, &o)
	c.tls, c.dialed = tls.Client(&c.wire, conf), true
	err := c.handshake(ctx, o.Handshake)
	switch {
	case err == nil:
		return c, nil
	case untrusted != nil:
		return nil, untrusted
	case c.wire.arrivals.Load() > 0 && c.wire.failed == nil && ctx.Err() == nil && transport.KindOf(err) == transport.Other:
		return nil, fmt.Errorf("%w (%w)", ErrForeign, err)
	}
	return nil, err
}

// handshake completes TLS and starts the connection, or closes the socket.
func (c *conn) handshake(ctx context.Context, timeout time.Duration) error {
	errTimeout := &transport.Error{Kind: transport.HandshakeTimeout, Err: fmt.Errorf("the TLS handshake did not end within %v", timeout)}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errTimeout)
	defer cancel()
	err := c.tls.HandshakeContext(ctx)
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	} else if err == nil && c.tls.ConnectionState().NegotiatedProtocol != frame.ALPN {
		err = ErrForeign
	}
	if err != nil {
		c.cancel(err)
		c.wire.Close()
		return err
	}
	c.start()
	return nil
}
