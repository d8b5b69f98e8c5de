package httpproxy

import (
	"context"
	"errors"
	"net"
	"strings"

	"golang.org/x/net/proxy"
)

// dialed gives package proxy a socket that is already connected.
type dialed struct{ sock net.Conn }

func (d dialed) Dial(_, _ string) (net.Conn, error) { return d.sock, nil }

func (d dialed) DialContext(context.Context, string, string) (net.Conn, error) { return d.sock, nil }

// heard notes whether a socket has received anything.
type heard struct {
	net.Conn
	any bool
}

func (h *heard) Read(p []byte) (int, error) {
	n, err := h.Conn.Read(p)
	h.any = h.any || n > 0
	return n, err
}

// socks is [Proxy.Tunnel] for SOCKS5.
func (p *Proxy) socks(ctx context.Context, sock net.Conn, addr string) error {
	var login *proxy.Auth
	if p.login != nil {
		password, _ := p.login.Password()
		login = &proxy.Auth{User: p.login.Username(), Password: password}
	}
	answers := &heard{Conn: sock}
	d, err := proxy.SOCKS5("tcp", p.Addr, login, dialed{answers})
	if err == nil {
		_, err = d.(proxy.ContextDialer).DialContext(ctx, "tcp", addr)
	}
	if err == nil {
		return nil
	}
	op, ok := errors.AsType[*net.OpError](err)
	if !ok || ctx.Err() != nil || op.Timeout() {
		if !answers.any { // an HTTP proxy waits for the end of a line
			return p.passing("does not answer the SOCKS5 greeting; check its scheme and port")
		}
		return p.silent(addr)
	}
	// The package tells its errors apart only by their text.
	reply, replied := strings.CutPrefix(op.Err.Error(), "unknown error ")
	switch {
	case strings.Contains(reply, "authentication"), strings.Contains(reply, "username/password"):
		return p.refusesLogin(reply)
	case isHangUp(op.Err):
		return p.hangsUp(addr)
	case !replied:
		return p.foreign("a SOCKS5")
	case strings.Contains(reply, "not allowed"), strings.Contains(reply, "not supported"):
		return p.forbids(addr, reply)
	}
	return p.unreachable(addr, reply)
}
