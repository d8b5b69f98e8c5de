// Package network opens every socket of the programs, so that a simulation can replace them all.
// One real socket would stop the clock of a [testing/synctest] bubble.
package network

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"syscall"
)

// Network listens, dials and looks up names. Addresses are "host:port". In options, nil means
// [System].
type Network interface {
	// Listen and Dial use TCP.
	Listen(addr string) (net.Listener, error)
	Dial(ctx context.Context, addr string) (net.Conn, error)
	// ListenUnix creates a unix socket that only this user may open, and its Close removes it. It
	// replaces a socket that a killed process left behind, but not one in use or any other file.
	ListenUnix(path string) (net.Listener, error)
	DialUnix(ctx context.Context, path string) (net.Conn, error)
	// ListenPacket opens a UDP socket. family is "udp", "udp4" or "udp6".
	ListenPacket(family, addr string) (net.PacketConn, error)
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
	n = Or(n)
	if n != System {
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

func (system) ListenPacket(family, addr string) (net.PacketConn, error) {
	return net.ListenPacket(family, addr)
}

func (system) DialPacket(peer netip.AddrPort) (net.PacketConn, error) {
	sock, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(peer))
	return connected{sock}, err
}

func (system) LookupHost(ctx context.Context, host string) (ips []string, _ error) {
	addrs, err := net.DefaultResolver.LookupIPAddr(ctx, host) // unlike LookupHost, concurrent calls share a query
	for _, a := range addrs {
		ips = append(ips, a.String())
	}
	return ips, err
}

// connected is a connected UDP socket. It reports ICMP errors.
type connected struct{ *net.UDPConn }

func (c connected) WriteTo(p []byte, _ net.Addr) (int, error) { return c.Write(p) }

// IsLoopback reports whether a host's name or address always means this machine.
func IsLoopback(host string) bool {
	host = strings.ToLower(host)
	return host == "localhost" || strings.HasSuffix(host, ".localhost") || net.ParseIP(host).IsLoopback()
}
