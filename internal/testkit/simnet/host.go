package simnet

import (
	"context"
	"net"
	"os"
	"strconv"
	"syscall"
	"time"
)

const (
	firstPort      = 32768           // the first ephemeral port
	connectTimeout = 2 * time.Minute // about the connect timeout of Linux
)

// Host is a simulated machine, from one boot until Kill or PowerOff. After that it is unusable, and
// [Network.Host] returns a new Host for the next boot.
type Host struct {
	net  *Network
	name string
	ip   net.IP

	listeners map[int]*listener
	unix      map[string]*listener // by path
	sockets   map[int]*socket
	ports     int // number of ephemeral ports assigned so far
	paused    bool
	dead      bool
	silent    bool // the host is powered off, so it does not even answer with TCP resets
}

// IP returns the host's address.
func (h *Host) IP() net.IP { return h.ip }

// Pause delays all traffic to and from the host until Resume. Other hosts can still open
// connections to it, as they can to a stopped process. The host's goroutines and timers keep
// running.
func (h *Host) Pause() { h.net.update(func() { h.paused = true }) }

// Resume ends a pause.
func (h *Host) Resume() { h.net.update(func() { h.paused = false }) }

// Kill ends the host's process. Its peers see their connections close, and new ones are refused.
func (h *Host) Kill() { h.net.update(h.dieLocked) }

// PowerOff ends the host without closing its connections. A peer that writes gets a reset once the
// host has booted again.
func (h *Host) PowerOff() {
	h.net.update(func() {
		h.silent = true
		h.dieLocked()
	})
}

func (h *Host) dieLocked() {
	h.dead, h.paused = true, false
	for _, l := range h.listeners {
		l.closeLocked()
	}
	for _, l := range h.unix {
		l.closeLocked()
	}
	for c := range h.net.conns {
		if c.host == h {
			c.closeLocked()
		}
	}
}

func (h *Host) freePortLocked() int {
	for {
		h.ports++
		if port := firstPort + h.ports%firstPort; h.listeners[port] == nil {
			return port
		}
	}
}

func splitAddress(address string) (host string, port int, err error) {
	host, text, err := net.SplitHostPort(address)
	if err != nil {
		return "", 0, err
	}
	port, err = strconv.Atoi(text)
	return host, port, err
}

// Listen listens at the host's IP address. It uses only the port of address; 0 picks a free one.
func (h *Host) Listen(address string) (net.Listener, error) {
	_, port, err := splitAddress(address)
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	switch {
	case err != nil:
		return nil, opError("listen", err)
	case h.dead:
		return nil, opError("listen", syscall.ENETDOWN)
	case h.listeners[port] != nil:
		return nil, opError("listen", syscall.EADDRINUSE)
	case port == 0:
		port = h.freePortLocked()
	}
	l := &listener{host: h, addr: &net.TCPAddr{IP: h.ip, Port: port}}
	h.listeners[port] = l
	return l, nil
}

// Dial connects to "name:port" or "ip:port", which takes a round trip. It waits while traffic
// between the hosts is blocked by [Network.Cut], or the other host is powered off.
func (h *Host) Dial(ctx context.Context, address string) (net.Conn, error) {
	return h.dial(ctx, address, false)
}

func (h *Host) dial(ctx context.Context, address string, failIfOff bool) (net.Conn, error) {
	name, port, err := splitAddress(address)
	if err != nil {
		return nil, opError("dial", err)
	}
	if isSelf(name) {
		name = h.name
	}
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()
	to, err := h.reachLocked(ctx, name, failIfOff)
	if err != nil {
		return nil, opError("dial", err)
	}
	return h.connectLocked(to.listeners[port])
}

// isSelf reports whether name is one that every machine has for itself.
func isSelf(name string) bool {
	ip := net.ParseIP(name)
	return name == "" || name == "localhost" || ip.IsLoopback() || ip.IsUnspecified()
}

// connectLocked connects to l, which may be nil.
func (h *Host) connectLocked(l *listener) (net.Conn, error) {
	if l == nil || l.closed {
		return nil, opError("dial", syscall.ECONNREFUSED)
	}
	n, to := h.net, l.host
	near := &conn{host: h, addr: &net.TCPAddr{IP: h.ip, Port: h.freePortLocked()}, out: n.linkLocked(h.name, to.name)}
	far := &conn{host: to, addr: l.addr, out: n.linkLocked(to.name, h.name), peer: near}
	near.peer = far
	n.conns[near], n.conns[far] = struct{}{}, struct{}{}
	l.backlog = append(l.backlog, far)
	l.arrived.fire()
	return near, nil
}

// reachLocked waits until the named host can answer a connection request, and returns that host.
func (h *Host) reachLocked(ctx context.Context, name string, failIfOff bool) (*Host, error) {
	n, began := h.net, time.Now()
	for {
		to, until := n.hosts[name], began.Add(connectTimeout)
		switch {
		case h.dead:
			return nil, syscall.ENETDOWN
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case to == nil, failIfOff && to.silent:
			return nil, syscall.EHOSTUNREACH
		case passed(until):
			return nil, os.ErrDeadlineExceeded
		}
		if !h.paused && !to.silent && !n.linkLocked(h.name, to.name).cut && !n.linkLocked(to.name, h.name).cut {
			if until = began.Add(n.delayLocked(h.name, to.name) + n.delayLocked(to.name, h.name)); passed(until) {
				return to, nil
			}
		}
		n.change.wait(&n.mu, until, ctx.Done())
	}
}

// Dialer gives a host the Dial method of net.Dialer, for nats.SetCustomDialer.
type Dialer struct {
	Host    *Host
	Timeout time.Duration // timeout for connecting; 0 means two minutes
	// FailIfOff does not wait for a host that is powered off. nats.go holds a mutex while it dials. A goroutine
	// that waits for that mutex stops the simulated clock, so the dial would never time out.
	FailIfOff bool
}

// Dial calls [Host.Dial]. It ignores its first argument, the name of the network.
func (d Dialer) Dial(_, address string) (net.Conn, error) {
	ctx := context.Background()
	if d.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, d.Timeout)
		defer cancel()
	}
	return d.Host.dial(ctx, address, d.FailIfOff)
}

type listener struct {
	host    *Host
	addr    *net.TCPAddr
	backlog []*conn
	arrived signal
	closed  bool
}

func (l *listener) Addr() net.Addr { return l.addr }

func (l *listener) Accept() (net.Conn, error) {
	mu := &l.host.net.mu
	mu.Lock()
	defer mu.Unlock()
	for len(l.backlog) == 0 {
		if l.closed {
			return nil, opError("accept", net.ErrClosed)
		}
		l.arrived.wait(mu, time.Time{}, nil)
	}
	c := l.backlog[0]
	l.backlog = l.backlog[1:]
	return c, nil
}

func (l *listener) Close() error {
	l.host.net.update(l.closeLocked)
	return nil
}

func (l *listener) closeLocked() {
	if l.closed {
		return
	}
	for _, c := range l.backlog {
		c.closeLocked()
	}
	l.closed, l.backlog = true, nil
	delete(l.host.listeners, l.addr.Port)
	l.arrived.fire()
}

func opError(op string, err error) error { return &net.OpError{Op: op, Net: "tcp", Err: err} }
