package tcp

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"time"

	"petiole/internal/base/network"
	"petiole/internal/base/retry"
	"petiole/internal/nats/access/pending"
	"petiole/sync/frame"
	"petiole/sync/transport"
)

const (
	// maxHandshakes bounds the connections of a listener that have not finished TLS. Each may hold
	// the 64 KiB of a ClientHello.
	maxHandshakes = 512
	// handshakeGrace is how long such a connection cannot be evicted by newer ones from its address.
	handshakeGrace = 2 * time.Second
	// acceptPause follows a failed accept, as when the process has no file descriptor left.
	acceptPause = 100 * time.Millisecond
)

// Listen implements [transport.Transport].
func (c *Transport) Listen(addr string, o transport.Options) (_ transport.Listener, err error) {
	l := &listener{opts: o, ready: make(chan *conn), handshakes: pending.NewSet(maxHandshakes, handshakeGrace)}
	l.socket, err = network.Quiet(c.Network, nil).Listen(addr)
	if err != nil {
		return nil, err
	}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.wg.Go(l.serve)
	return l, nil
}

type listener struct {
	socket     net.Listener
	opts       transport.Options
	handshakes *pending.Set
	ready      chan *conn

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

func (l *listener) Addr() net.Addr { return l.socket.Addr() }

func (l *listener) Close() error {
	l.cancel()
	err := l.socket.Close()
	l.wg.Wait()
	return err
}

func (l *listener) Accept(ctx context.Context) (transport.Conn, error) {
	select {
	case c := <-l.ready:
		return c, nil
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// serve starts a handshake for each new socket, until the listener closes.
func (l *listener) serve() {
	for l.ctx.Err() == nil {
		sock, err := l.socket.Accept()
		if err != nil {
			retry.Sleep(l.ctx, acceptPause)
			continue
		}
		ctx, evict := context.WithCancel(l.ctx)
		leave, ok := l.handshakes.Add(sock.RemoteAddr(), evict)
		if !ok {
			evict()
			sock.Close()
			continue
		}
		l.wg.Go(func() {
			defer evict()
			defer leave()
			l.greet(ctx, sock)
		})
	}
}

// greet runs the handshake and passes the connection to Accept. It reports only an edge's alert, because
// an open port gets noise all day, and edges abandon sockets when QUIC answers.
func (l *listener) greet(ctx context.Context, sock net.Conn) {
	c := newConn(sock, &l.opts)
	c.tls = tls.Server(&c.wire, l.opts.TLS)
	if err := c.handshake(ctx, l.opts.Handshake); err != nil {
		if isAlert(err) && c.tls.ConnectionState().NegotiatedProtocol == frame.ALPN && l.opts.Distrusted != nil {
			l.opts.Distrusted()
		}
		return
	}
	stop := context.AfterFunc(l.ctx, func() { c.fail(net.ErrClosed) })
	context.AfterFunc(c.ctx, func() { stop() })
	select {
	case l.ready <- c:
	case <-ctx.Done():
		c.fail(net.ErrClosed)
	}
}

// isAlert reports whether the peer has sent a TLS alert. crypto/tls exports no type for that.
func isAlert(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "remote error"
}
