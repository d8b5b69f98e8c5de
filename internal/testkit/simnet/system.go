package simnet

import (
	"context"
	"net"
	"net/netip"
	"syscall"

	"petiole/internal/base/network"
)

var _ network.Network = (*Host)(nil)

// ListenUnix listens on a unix socket of the host. It creates no file.
func (h *Host) ListenUnix(path string) (net.Listener, error) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	if h.dead {
		return nil, opError("listen", syscall.ENETDOWN)
	}
	if l := h.unix[path]; l != nil && !l.closed {
		return nil, network.ErrTaken
	}
	h.unix[path] = &listener{host: h, addr: &net.TCPAddr{}}
	return h.unix[path], nil
}

// DialUnix connects to a socket of [Host.ListenUnix] on the same host.
func (h *Host) DialUnix(_ context.Context, path string) (net.Conn, error) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	return h.connectLocked(h.unix[path])
}

// DialPacket opens a UDP socket on a free port. The socket reports no ICMP errors.
func (h *Host) DialPacket(netip.AddrPort) (net.PacketConn, error) { return h.ListenPacket("udp", ":0") }

// Alias makes name resolve to the addresses of those of the hosts that have ever booted.
func (n *Network) Alias(name string, hosts ...string) { n.update(func() { n.aliases[name] = hosts }) }

// LookupHost resolves the name of a host, or one of [Network.Alias]. It takes no time, and no cut
// stops it.
func (h *Host) LookupHost(_ context.Context, name string) (ips []string, _ error) {
	if isSelf(name) {
		name = h.name
	} else if net.ParseIP(name) != nil {
		return []string{name}, nil
	}
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	for _, name := range append([]string{name}, h.net.aliases[name]...) {
		if to := h.net.hosts[name]; to != nil {
			ips = append(ips, to.ip.String())
		}
	}
	if ips == nil {
		return nil, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
	}
	return ips, nil
}
