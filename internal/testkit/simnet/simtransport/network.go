// Package simtransport is an in-memory transport of the link, for tests in a [testing/synctest] bubble.
//
// It performs a real TLS handshake, and then passes bytes unencrypted. Like QUIC it acknowledges
// packets, pings when idle, gives up after silence, and resets connections that a listener has forgotten.
package simtransport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"petiole/sync/transport"
)

// retransmit is the pause before an end tries again to reach its peer.
const retransmit = 50 * time.Millisecond

// Network is a [transport.Transport] whose connections come from 127.0.0.1.
type Network struct {
	mu        sync.Mutex // guards all state of the network, its listeners, connections and lanes
	delay     time.Duration
	blackhole bool
	port      uint16 // the port number that was assigned last
	listeners map[netip.AddrPort]*listener
	sent      map[netip.AddrPort]int
}

// New returns a network with a one-way delay of a millisecond.
func New() *Network {
	return &Network{delay: time.Millisecond, port: 1024, listeners: map[netip.AddrPort]*listener{}, sent: map[netip.AddrPort]int{}}
}

// SetDelay sets the one-way delay.
func (n *Network) SetDelay(d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay = d
}

// SetBlackhole stops or resumes all traffic. When traffic resumes, connections that have not timed
// out deliver the data that was delayed.
func (n *Network) SetBlackhole(on bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.blackhole = on
}

// Packets returns how many packets the addresses have sent, or all addresses if none is given.
func (n *Network) Packets(from ...net.Addr) (count int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for addr, sent := range n.sent {
		if len(from) == 0 || slices.ContainsFunc(from, func(a net.Addr) bool { return a.String() == addr.String() }) {
			count += sent
		}
	}
	return count
}

// Listen implements [transport.Transport]. The host must be an IP address.
func (n *Network) Listen(address string, o transport.Options) (transport.Listener, error) {
	addr, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if addr.Port() == 0 {
		addr = n.freePort(addr.Addr())
	}
	if n.listeners[addr] != nil {
		return nil, syscall.EADDRINUSE
	}
	l := &listener{n: n, addr: addr, opts: o, changed: sync.NewCond(&n.mu)}
	n.listeners[addr] = l
	return l, nil
}

func (n *Network) freePort(ip netip.Addr) netip.AddrPort {
	n.port++
	return netip.AddrPortFrom(ip, n.port)
}

// Dial implements [transport.Transport].
func (n *Network) Dial(ctx context.Context, addr netip.AddrPort, o transport.Options) (transport.Conn, error) {
	return n.DialFrom(ctx, netip.AddrFrom4([4]byte{127, 0, 0, 1}), addr, o)
}

// DialFrom is Dial from another IP address.
func (n *Network) DialFrom(ctx context.Context, from netip.Addr, addr netip.AddrPort, o transport.Options) (transport.Conn, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, o.Handshake, failure(transport.HandshakeTimeout, "the handshake timed out"))
	defer cancel()
	for {
		if c := n.connect(from, netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port()), &o); c != nil {
			if err := c.shakeHands(ctx, tls.Client(&tlsLane{lane: c.handshake, answered: o.Answered}, o.TLS)); err != nil {
				return nil, err
			}
			return c, nil
		}
		select {
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		case <-time.After(retransmit):
		}
	}
}

// connect returns the dialing end of a new connection, or nil if no listener can be reached.
func (n *Network) connect(from netip.Addr, to netip.AddrPort, o *transport.Options) *conn {
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[to]
	if l == nil || l.stopped || n.blackhole {
		return nil
	}
	idle := min(o.Idle, l.opts.Idle)
	client, server := newConn(n, n.freePort(from), idle, o.KeepAlive), newConn(n, to, idle, l.opts.KeepAlive)
	client.peer, server.peer = server, client
	client.handshake, server.handshake = lanePair(client)
	l.conns = append(l.conns, server)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), l.opts.Handshake)
		defer cancel()
		if server.shakeHands(ctx, tls.Server(&tlsLane{lane: server.handshake}, l.opts.TLS)) == nil {
			n.mu.Lock()
			defer n.mu.Unlock()
			l.ready = append(l.ready, server)
			l.changed.Broadcast()
		}
	}()
	return client
}

type listener struct {
	n       *Network
	addr    netip.AddrPort
	opts    transport.Options
	changed *sync.Cond
	stopped bool    // the listener accepts no new connections
	conns   []*conn // all connections so far
	ready   []*conn // connections that wait for Accept
}

func (l *listener) Addr() net.Addr { return net.UDPAddrFromAddrPort(l.addr) }

func (l *listener) Accept(ctx context.Context) (transport.Conn, error) {
	l.n.mu.Lock()
	defer l.n.mu.Unlock()
	if err := await(ctx, l.changed, func() bool { return l.stopped || len(l.ready) > 0 }); err != nil || l.stopped {
		l.stopped = true
		return nil, cmp.Or(err, net.ErrClosed)
	}
	return pop(&l.ready), nil
}

func (l *listener) Close() error {
	l.n.mu.Lock()
	defer l.n.mu.Unlock()
	if l.n.listeners[l.addr] == l {
		delete(l.n.listeners, l.addr)
	}
	for _, c := range l.conns {
		c.end(net.ErrClosed)
	}
	l.stopped = true
	l.changed.Broadcast()
	return nil
}

// await waits until ok returns true or ctx ends. The caller holds the lock of cond.
func await(ctx context.Context, cond *sync.Cond, ok func() bool) error {
	defer context.AfterFunc(ctx, func() {
		cond.L.Lock()
		defer cond.L.Unlock()
		cond.Broadcast()
	})()
	for ctx.Err() == nil && !ok() {
		cond.Wait()
	}
	return ctx.Err()
}

func pop[T any](queue *[]T) T {
	first := (*queue)[0]
	*queue = slices.Delete(*queue, 0, 1)
	return first
}

func failure(kind transport.Kind, text string) *transport.Error {
	return &transport.Error{Kind: kind, Err: errors.New(text)}
}
