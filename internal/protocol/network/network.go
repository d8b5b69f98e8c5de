// Package network opens every socket of the programs, so that a simulation can replace them all.
// One real socket would stop the clock of a [testing/synctest] bubble.
package network

import (
	"context"
	"net"
	"net/netip"
	"syscall"
)

// Network listens, dials and looks up names. Addresses are "host:port". In options, nil means
// [System].
type Network interface {
	// Listen and Dial use TCP.
	Listen(addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
	// ListenUnix and DialUnix use the unix socket at path.
	ListenUnix(path string) (net.Listener, error)
	DialUnix(ctx context.Context, path string) (net.Conn, error)
	// ListenPacket opens a UDP socket. family is "udp", "udp4" or "udp6".
	ListenPacket(family string, addr *net.UDPAddr) (net.PacketConn, error)
	// DialPacket opens a UDP socket for one peer, and sends nothing. It fails if there is no route.
	DialPacket(peer netip.AddrPort) (net.PacketConn, error)
	// LookupHost returns the IP addresses of a name or of an IP address.
	LookupHost(ctx context.Context, host string) ([]string, error)
}

// System is the machine's network. It returns the types of package net unwrapped, such as
// [*net.TCPConn] and [*net.UDPConn], because the fast paths need their descriptors.
var System Network = system{}

// Or returns n, or [System] if n is nil.
func Or(n Network) Network {
	if n == nil {
		return System
	}
	return n
}

// Quiet returns n with TCP's keep-alive probes off. control, if not nil, sets options on each socket
// before it dials. Only the system's sockets have either.
func Quiet(n Network, control func(network, addr string, c syscall.RawConn) error) Network {
	if n = Or(n); n != System {
		return n
	}
	return system{&tuning{control}}
}

type system struct{ quiet *tuning }

type tuning struct {
	control func(network, addr string, c syscall.RawConn) error
}

func (s system) Listen(addr string) (net.Listener, error) {
	var c net.ListenConfig
	if s.quiet != nil {
		c.KeepAlive = -1
	}
	return c.Listen(context.Background(), "tcp", addr)
}

func (s system) Dial(ctx context.Context, addr string) (net.Conn, error) {
	var d net.Dialer
	if s.quiet != nil {
		d.KeepAlive, d.Control = -1, s.quiet.control
	}
	return d.DialContext(ctx, "tcp", addr)
}

func (system) ListenUnix(path string) (net.Listener, error) { return net.Listen("unix", path) }

func (system) DialUnix(ctx context.Context, path string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "unix", path)
}

func (system) ListenPacket(family string, addr *net.UDPAddr) (net.PacketConn, error) {
	return net.ListenUDP(family, addr)
}

func (system) DialPacket(peer netip.AddrPort) (net.PacketConn, error) {
	sock, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(peer))
	return connected{sock}, err
}

func (system) LookupHost(ctx context.Context, host string) ([]string, error) {
	return net.DefaultResolver.LookupHost(ctx, host)
}

// connected is a connected UDP socket. It reports ICMP errors.
type connected struct{ *net.UDPConn }

func (c connected) WriteTo(p []byte, _ net.Addr) (int, error) { return c.Write(p) }
