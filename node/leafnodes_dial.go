package node

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/url"
	"path"
	"slices"
	"time"

	"petiole/internal/base/httpproxy"
	"petiole/internal/base/network"
	"petiole/internal/config"
	"petiole/internal/nats/websocket"
)

// handshakeTimeout is the default time for a proxy's tunnel, and for the WebSocket handshake.
const handshakeTimeout = 10 * time.Second

// remoteDialer reaches a remote through a proxy, over WebSocket, or both.
type remoteDialer struct {
	config.LeafRemote
	network network.Network
}

// dial implements [leafnode.Remote.Dial].
func (d remoteDialer) dial(ctx context.Context, u *url.URL) (net.Conn, error) {
	first := u
	if d.Proxy != nil {
		first = d.Proxy.URL
	}
	dialing, cancel := context.WithTimeout(ctx, d.DialTimeout)
	defer cancel()
	sock, err := d.network.Dial(dialing, first.Host)
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = sock.Close() })()
	conn := sock
	if d.Proxy != nil {
		conn, err = d.tunnel(ctx, conn, u)
	}
	if err == nil && d.WebSocket() {
		conn, err = d.upgrade(ctx, conn, u)
	}
	if err != nil {
		_ = sock.Close()
		return nil, err
	}
	return conn, nil
}

func (d remoteDialer) tunnel(ctx context.Context, conn net.Conn, u *url.URL) (_ net.Conn, err error) {
	p := d.Proxy
	if p.URL.Scheme == "https" {
		if conn, err = startTLS(ctx, conn, p.TLS, p.URL); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(p.Timeout, handshakeTimeout))
	defer cancel()
	return conn, httpproxy.ForRemote(p.URL).Tunnel(ctx, conn, u.Host)
}

func (d remoteDialer) upgrade(ctx context.Context, conn net.Conn, u *url.URL) (_ net.Conn, err error) {
	// As with nats-server, a `tls` block or one wss:// puts all the remote's URLs under TLS.
	if d.TLS != nil || slices.ContainsFunc(d.URLs, func(u *url.URL) bool { return u.Scheme == "wss" }) {
		if conn, err = startTLS(ctx, conn, d.TLS, u); err != nil {
			return nil, err
		}
	}
	_ = conn.SetDeadline(time.Now().Add(max(d.FirstInfoTimeout, handshakeTimeout)))
	target := &url.URL{Host: u.Host, Path: path.Join("/", u.Path, websocket.LeafPath)}
	ws, err := websocket.Client(conn, target, websocket.Offer{Compression: d.WSCompression, Unmasked: d.WSNoMasking})
	if err != nil {
		return nil, err
	}
	return ws, conn.SetDeadline(time.Time{})
}

// startTLS makes a client's TLS handshake with the host of u. t may be nil.
func startTLS(ctx context.Context, conn net.Conn, t *config.TLS, u *url.URL) (net.Conn, error) {
	timeout := config.DefaultTLSTimeout
	if t != nil {
		timeout = t.Timeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	tc := tls.Client(conn, t.ClientConfig(u.Hostname()))
	if err := tc.HandshakeContext(ctx); err != nil {
		return nil, fmt.Errorf("TLS handshake with %s: %w", u.Host, err)
	}
	return tc, nil
}
