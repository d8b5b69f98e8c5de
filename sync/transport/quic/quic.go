// Package quic carries the link over QUIC (RFC 9000). A lane is a QUIC stream.
package quic

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync"

	quicgo "github.com/quic-go/quic-go"
	"golang.org/x/time/rate"

	"petiole/internal/base/network"
	"petiole/sync/transport"
)

// Transport implements [transport.Transport]. The zero value uses the system's UDP sockets.
type Transport struct {
	Network network.Network // nil: the system's
	// Count is told the bytes that dials and knocks send and receive, with IP headers. It may be nil.
	Count func(sent, received int)
	// Log gets one line if the first socket has small buffers. It may be nil.
	Log *slog.Logger

	buffers sync.Once
}

// packetSize is the UDP payload of a packet, in bytes. It is the minimum that every QUIC path must
// carry (RFC 9000, section 14), so it fits tunnels and IPv6's minimum MTU of 1,280. Only an edge that
// sends fast uses larger ones; see mtu.go.
const packetSize = 1200

// Receive windows, in bytes. Unread bytes of all lanes count against the connection's window, and
// the control lane stops when that is full. A window takes memory only while bytes are unread.
const (
	// The edge's connection window is large enough for the windows of all lanes together. It
	// includes a margin, because quic-go extends a window only after a quarter of it has been read.
	edgeStreamWindow = 512 << 10
	edgeConnWindow   = (transport.MaxLanes + 1) * edgeStreamWindow * 4 / 3

	// The hub has thousands of connections, so its connection window is smaller: it has room for
	// the initial windows of 47 lanes that are not being read. A lane's window grows only while the
	// lane is read quickly.
	hubInitialStream = 256 << 10
	hubStreamWindow  = 8 << 20
	hubConnWindow    = 16 << 20
)

// transport opens a socket. The caller must pass the result to closeTransport.
func (c *Transport) transport(family, addr string) (*quicgo.Transport, error) {
	quietQUIC()
	sock, err := network.Or(c.Network).ListenPacket(family, addr)
	return &quicgo.Transport{Conn: sock}, err
}

func networkOf(addr netip.AddrPort) string {
	if addr.Addr().Unmap().Is4() {
		return "udp4"
	}
	return "udp6"
}

func closeTransport(t *quicgo.Transport) error {
	err := t.Close()
	if cerr := t.Conn.Close(); err == nil && !errors.Is(cerr, net.ErrClosed) {
		err = cerr
	}
	return err
}

// config returns the settings that both ends share.
func config(o *transport.Options) *quicgo.Config {
	return &quicgo.Config{
		InitialPacketSize: packetSize, DisablePathMTUDiscovery: true,
		HandshakeIdleTimeout: o.Handshake, MaxIdleTimeout: o.Idle, KeepAlivePeriod: o.KeepAlive,
	}
}

// Dial implements [transport.Transport]. Each connection has its own socket, so that a dead NAT
// binding does not affect the next one.
func (c *Transport) Dial(ctx context.Context, addr netip.AddrPort, o transport.Options) (transport.Conn, error) {
	t, err := c.transport(networkOf(addr), ":0")
	if err != nil {
		return nil, err
	}
	sock := t.Conn
	t.Conn = c.watch(sock, addr, &o)
	conf := config(&o)
	if udp, ok := t.Conn.(*watchedUDP); ok && forbidFragments(udp.UDPConn) {
		t.Conn, conf.DisablePathMTUDiscovery = firstSocket{udp}, false
	}
	conf.InitialStreamReceiveWindow, conf.MaxStreamReceiveWindow = edgeStreamWindow, edgeStreamWindow
	conf.InitialConnectionReceiveWindow, conf.MaxConnectionReceiveWindow = edgeConnWindow, edgeConnWindow
	conf.MaxIncomingStreams, conf.MaxIncomingUniStreams = -1, transport.MaxLanes
	qc, err := t.Dial(ctx, net.UDPAddrFromAddrPort(addr), o.TLS, conf)
	if err != nil {
		_ = closeTransport(t) // ignore this error: the cause of the failed dial matters more
		return nil, translate(err)
	}
	c.buffers.Do(func() { logBuffers(c.Log, slog.LevelInfo, sock) })
	dialed := newConn(qc, t)
	dialed.transport, dialed.nudged, dialed.large = t, make(chan struct{}, 1), make(chan struct{}, 1)
	if !conf.DisablePathMTUDiscovery {
		dialed.sizer = &packetSizer{c: dialed, open: func(g *sizeGate) (*quicgo.Transport, error) { return c.openSecond(addr, g) }}
	}
	go readProbes(t, dialed.onProbe)
	return dialed, nil
}

// Listen implements [transport.Transport].
func (c *Transport) Listen(addr string, o transport.Options) (transport.Listener, error) {
	purpose := "stateless reset"
	if o.Node != "" { // each node needs its own key, or one node could reset another's connections (RFC 9000, section 21.11)
		purpose += " " + o.Node
	}
	reset, err := o.Key(purpose)
	if err != nil {
		return nil, err
	}
	token, err := o.Key("address token")
	if err != nil {
		return nil, err
	}
	t, err := c.transport("udp", addr)
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Addr == nil { // addr does not resolve
		return nil, fmt.Errorf("listen on %s: %w", addr, op.Err)
	}
	if err != nil {
		return nil, err
	}
	sock := t.Conn
	if udp, ok := sock.(*net.UDPConn); ok {
		t.Conn = newWatchedUDP(udp, new(watcher))
	}
	t.ConnectionIDLength, t.StatelessResetKey, t.TokenGeneratorKey = 8, (*quicgo.StatelessResetKey)(&reset), (*quicgo.TokenGeneratorKey)(&token)
	// When many edges connect at once, the hub answers with a QUIC Retry packet, which costs them a
	// round trip. That keeps out packets with forged source addresses, and lets each edge cancel
	// its other attempts early, or wait for its turn (see Options.Answered).
	limit := rate.NewLimiter(10, 50)
	t.VerifySourceAddress = func(net.Addr) bool { return !limit.Allow() }
	if o.Distrusted != nil {
		watchAlerts(t, o.Distrusted)
	}
	conf := config(&o)
	conf.InitialStreamReceiveWindow, conf.MaxStreamReceiveWindow = hubInitialStream, hubStreamWindow
	conf.InitialConnectionReceiveWindow, conf.MaxConnectionReceiveWindow = hubConnWindow, hubConnWindow
	conf.MaxIncomingStreams, conf.MaxIncomingUniStreams = 1, transport.MaxLanes
	l := &listener{transport: t, addr: t.Conn.LocalAddr()}
	if l.ln, err = t.Listen(o.TLS, conf); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	// A socket that listens on all addresses reports the IPv6 address "::", although it accepts
	// IPv4 too. Report 0.0.0.0 if that is what was configured.
	if a, ok := l.addr.(*net.UDPAddr); ok && a.IP.IsUnspecified() && strings.HasPrefix(addr, "0.0.0.0:") {
		l.addr = &net.UDPAddr{IP: net.IPv4zero, Port: a.Port}
	}
	go readProbes(t, l.onProbe)
	c.buffers.Do(func() { logBuffers(c.Log, slog.LevelWarn, sock) })
	return l, nil
}

// watchAlerts calls alerted for each connection of t that its peer ends with a TLS alert.
func watchAlerts(t *quicgo.Transport, alerted func()) {
	t.ConnContext = func(ctx context.Context, _ *quicgo.ClientInfo) (context.Context, error) {
		context.AfterFunc(ctx, func() {
			if e, ok := errors.AsType[*quicgo.TransportError](context.Cause(ctx)); ok && e.Remote && e.ErrorCode.IsCryptoError() {
				alerted()
			}
		})
		return ctx, nil
	}
}

type listener struct {
	transport *quicgo.Transport
	ln        *quicgo.Listener
	addr      net.Addr
	conns     sync.Map // the open connections, by the token of their probes
}

func (l *listener) Addr() net.Addr { return l.addr }
func (l *listener) Close() error   { return closeTransport(l.transport) }

func (l *listener) Accept(ctx context.Context) (transport.Conn, error) {
	qc, err := l.ln.Accept(ctx)
	if err != nil {
		l.ln.Close()
		return nil, err
	}
	c := newConn(qc, l.transport)
	l.conns.Store(c.token, c)
	context.AfterFunc(qc.Context(), func() { l.conns.Delete(c.token) })
	return c, nil
}
