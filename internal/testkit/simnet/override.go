package simnet

import (
	"context"
	"net"
	"net/netip"

	"petiole/internal/base/network"
)

// Override is a network with some calls replaced. Network serves the others.
type Override struct {
	network.Network
	UDP    func(family string, addr *net.UDPAddr) (net.PacketConn, error) // opens all UDP sockets
	TCP    func(ctx context.Context, addr string) (net.Conn, error)       // dials
	Lookup func(ctx context.Context, host string) ([]string, error)
}

// ListenPacket implements [network.Network].
func (o *Override) ListenPacket(family, addr string) (net.PacketConn, error) {
	if o.UDP == nil {
		return o.Network.ListenPacket(family, addr)
	}
	udp, err := net.ResolveUDPAddr(family, addr)
	if err != nil {
		return nil, err
	}
	return o.UDP(family, udp)
}

// DialPacket implements [network.Network].
func (o *Override) DialPacket(peer netip.AddrPort) (net.PacketConn, error) {
	if o.UDP == nil {
		return o.Network.DialPacket(peer)
	}
	return o.UDP("udp", &net.UDPAddr{})
}

// Dial implements [network.Network].
func (o *Override) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if o.TCP == nil {
		return o.Network.Dial(ctx, addr)
	}
	return o.TCP(ctx, addr)
}

// LookupHost implements [network.Network].
func (o *Override) LookupHost(ctx context.Context, host string) ([]string, error) {
	if o.Lookup == nil {
		return o.Network.LookupHost(ctx, host)
	}
	return o.Lookup(ctx, host)
}
