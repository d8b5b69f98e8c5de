package jetstream

import (
	"bytes"
	"context"
	"net"
	"time"

	"github.com/nats-io/nats.go"
)

// withSendBuffer gives an in-process connection a send buffer, as a socket has. Without one, nats.go holds
// its mutex while the server sleeps, and a further publish stops simulated time.
func withSendBuffer(n *node) nats.Option { return nats.InProcessServer(bufferedServer{n}) }

type bufferedServer struct{ n *node }

func (s bufferedServer) InProcessConn() (net.Conn, error) {
	conn, err := s.n.srv.InProcessConn()
	if err != nil {
		return nil, err
	}
	c := &bufferedConn{Conn: conn, writes: make(chan []byte, 256), ended: make(chan struct{})}
	go c.drain(s.n.t.Context())
	return c, nil
}

type bufferedConn struct {
	net.Conn
	writes chan []byte
	ended  chan struct{} // closed when drain has returned
}

func (c *bufferedConn) drain(ctx context.Context) {
	defer close(c.ended)
	for {
		select {
		case b := <-c.writes:
			if _, err := c.Conn.Write(b); err != nil {
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

func (c *bufferedConn) Write(p []byte) (int, error) {
	select {
	case c.writes <- bytes.Clone(p):
		return len(p), nil
	case <-c.ended:
		return 0, net.ErrClosed
	}
}

// SetWriteDeadline does nothing, because the deadline of one write must not end an earlier one.
func (*bufferedConn) SetWriteDeadline(time.Time) error { return nil }
