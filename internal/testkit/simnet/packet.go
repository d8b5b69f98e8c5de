package simnet

import (
	"bytes"
	"net"
	"os"
	"slices"
	"syscall"
	"time"
)

// ListenPacket opens a UDP socket at the host's IP address. It uses only the port of addr; 0 picks a
// free one. A cut, a full queue or a closed port drops a datagram without notice.
func (h *Host) ListenPacket(_, addr string) (net.PacketConn, error) {
	_, port, err := splitAddress(addr)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: "udp", Err: err}
	}
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	if port == 0 {
		port = h.freePortLocked()
	}
	if h.sockets[port] != nil {
		return nil, &net.OpError{Op: "listen", Net: "udp", Err: syscall.EADDRINUSE}
	}
	s := &socket{host: h, addr: &net.UDPAddr{IP: h.ip, Port: port}}
	h.sockets[port] = s
	return s, nil
}

// Forget puts a socket of [Host.ListenPacket] behind a NAT that forgets its binding after that idle
// time. Datagrams for the socket are then dropped, and its next one comes from another port.
func Forget(sock net.PacketConn, after time.Duration) {
	s := sock.(*socket)
	_ = s.update(func() { s.forgets, s.used = after, time.Now() }) // it never fails
}

// bound reports whether the socket's port is still valid.
func (s *socket) bound() bool { return s.forgets == 0 || time.Since(s.used) < s.forgets }

// socket implements [net.PacketConn].
type socket struct {
	host *Host
	addr *net.UDPAddr

	inbox    []datagram // by time of arrival
	readBy   time.Time
	readable signal
	closed   bool

	forgets time.Duration // see Forget
	used    time.Time
}

type datagram struct {
	segment
	from *net.UDPAddr
}

func (s *socket) LocalAddr() net.Addr {
	s.host.net.mu.Lock()
	defer s.host.net.mu.Unlock()
	return s.addr
}

func (s *socket) WriteTo(p []byte, addr net.Addr) (int, error) {
	n, to := s.host.net, addr.(*net.UDPAddr)
	n.mu.Lock()
	defer n.mu.Unlock()
	peer := n.hosts[to.IP.String()]
	if s.closed {
		return 0, &net.OpError{Op: "write", Net: "udp", Err: net.ErrClosed}
	}
	if peer == nil || s.host.dead {
		return len(p), nil
	}
	if !s.bound() {
		delete(s.host.sockets, s.addr.Port)
		s.addr = &net.UDPAddr{IP: s.addr.IP, Port: s.host.freePortLocked()}
		s.host.sockets[s.addr.Port] = s
	}
	s.used = time.Now()
	l := n.linkLocked(s.host.name, peer.name)
	if l.cut || l.full() {
		return len(p), nil
	}
	l.written += int64(len(p))
	left, lost := l.transmit(len(p) + udpHeader)
	if r := peer.sockets[to.Port]; r != nil && !lost && !peer.dead && r.bound() {
		r.used = time.Now()
		d := datagram{segment{bytes.Clone(p), left.Add(n.delayLocked(s.host.name, peer.name))}, s.addr}
		i := len(r.inbox)
		for i > 0 && r.inbox[i-1].due.After(d.due) {
			i--
		}
		if r.inbox = slices.Insert(r.inbox, i, d); i == 0 {
			r.readable.fire()
		}
	}
	return len(p), nil
}

func (s *socket) ReadFrom(p []byte) (int, net.Addr, error) {
	mu := &s.host.net.mu
	mu.Lock()
	defer mu.Unlock()
	for {
		until := s.readBy
		switch {
		case s.closed:
			return 0, nil, &net.OpError{Op: "read", Net: "udp", Err: net.ErrClosed}
		case passed(s.readBy):
			return 0, nil, &net.OpError{Op: "read", Net: "udp", Err: os.ErrDeadlineExceeded}
		case len(s.inbox) == 0:
		case passed(s.inbox[0].due):
			d := s.inbox[0]
			s.inbox = s.inbox[1:]
			return copy(p, d.data), d.from, nil
		case until.IsZero() || s.inbox[0].due.Before(until):
			until = s.inbox[0].due
		}
		s.readable.wait(mu, until, nil)
	}
}

// update changes the socket and wakes its reader.
func (s *socket) update(change func()) error {
	s.host.net.mu.Lock()
	defer s.host.net.mu.Unlock()
	change()
	s.readable.fire()
	return nil
}

func (s *socket) SetDeadline(t time.Time) error     { return s.SetReadDeadline(t) }
func (s *socket) SetReadDeadline(t time.Time) error { return s.update(func() { s.readBy = t }) }
func (s *socket) SetWriteDeadline(time.Time) error  { return nil } // a write never blocks

func (s *socket) Close() error {
	return s.update(func() {
		if !s.closed {
			delete(s.host.sockets, s.addr.Port)
		}
		s.closed, s.inbox = true, nil
	})
}
