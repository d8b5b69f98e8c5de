package nodetest

import (
	"context"
	"io"
	"net"
	"sync"
	"syscall"

	"petiole/hub/cluster/routes"
	"petiole/internal/nats/broker"
	"petiole/internal/testkit/testwait"
)

// host is a node's access to the network, from one start of the node until it stops. Its method
// Kill closes all listeners and connections.
type host interface {
	routes.Network
	Kill()
}

// loopback is a host on real sockets. It maps "name:port" to ports that the system chooses, so a
// restarted node keeps its address without binding a freed port.
type loopback struct {
	routes.Network // nil: a node uses only the methods below

	name  string
	ports *sync.Map // real addresses by "name:port", shared by all hosts
	alive context.Context
	kill  context.CancelFunc
}

func (h *loopback) Kill() { h.kill() }

func (h *loopback) own(c io.Closer) { context.AfterFunc(h.alive, func() { c.Close() }) }

func (h *loopback) LookupHost(_ context.Context, name string) ([]string, error) {
	return []string{name}, nil
}

func (h *loopback) Listen(port string) (net.Listener, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	h.ports.Store(h.name+port, l.Addr().String())
	named := &listener{l, h, h.name + port}
	h.own(named)
	return named, nil
}

func (h *loopback) Dial(ctx context.Context, addr string) (net.Conn, error) {
	to, ok := h.ports.Load(addr)
	if !ok || h.alive.Err() != nil {
		return nil, syscall.ECONNREFUSED
	}
	c, err := new(net.Dialer).DialContext(ctx, "tcp", to.(string))
	if err != nil {
		return nil, err
	}
	h.own(c)
	return conn{c, h}, nil
}

type listener struct {
	net.Listener
	h    *loopback
	name string
}

func (l *listener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	l.h.own(c)
	return conn{c, l.h}, nil
}

func (l *listener) Close() error {
	l.h.ports.CompareAndDelete(l.name, l.Addr().String())
	return l.Listener.Close()
}

// conn is a connection on which all writes fail from the moment its host is killed.
type conn struct {
	net.Conn
	h *loopback
}

func (c conn) Write(b []byte) (int, error) {
	if c.h.alive.Err() != nil {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

// dialer lets nats.go dial through a host.
type dialer struct{ host }

func (d dialer) Dial(_, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), testwait.Patience)
	defer cancel()
	return d.host.Dial(ctx, addr)
}

// serveClients connects a listener's clients to the broker, until the listener is closed.
func serveClients(l net.Listener, b *broker.Server, wg *sync.WaitGroup) {
	pipe := func(to, from net.Conn) {
		_, _ = io.Copy(to, from) // the error is ignored, because either end may close the connection
		to.Close()
		from.Close()
	}
	for {
		outer, err := l.Accept()
		if err != nil {
			return
		}
		inner, err := b.InProcessConn()
		if err != nil {
			outer.Close()
			continue
		}
		wg.Go(func() { pipe(inner, outer) })
		wg.Go(func() { pipe(outer, inner) })
	}
}
