package routes

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"strings"

	"petiole/hub/cluster/peering"
)

// dialService asks the node that dialled the session to dial a further connection for a byte
// stream. Only that direction is known to pass firewalls and certificate checks.
const dialService = "mesh.dial"

// ticket is a pending request that the other node dial a connection for a byte stream.
type ticket struct {
	conn chan net.Conn
	done chan struct{} // closed when Dial has returned
}

// Accept registers the handler for the byte-stream connections that [Mesh.Dial] opens to a service.
// fn runs on its own goroutine and must close c.
func (m *Mesh) Accept(service string, fn func(from string, c net.Conn)) { m.acceptors[service] = fn }

// AcceptLasting is like Accept, but the service's connections stay open while the other node counts as
// down. So they outlast a pause, and both ends must notice a dead node themselves. They are closed when
// that node returns as a new process.
func (m *Mesh) AcceptLasting(service string, fn func(from string, c net.Conn)) {
	m.acceptors[service], m.lasting[service] = fn, true
}

// stream turns c into a byte stream of a service. up ends when the other node goes down.
func (n *node) stream(up context.Context, c *peering.Conn, service string) net.Conn {
	if n.m.lasting[service] {
		return c.Stream(n.process)
	}
	return c.Stream(up)
}

// Dial opens a byte stream: a separate, authenticated connection to a service on a node, which may
// be this one. ctx limits only the dialling. The connection is closed when the node goes down,
// unless this node has registered the service with AcceptLasting.
func (m *Mesh) Dial(ctx context.Context, node, service string) (net.Conn, error) {
	if node == m.o.Name {
		return m.dialSelf(service)
	}
	n, up := m.reach(node)
	if up == nil {
		return nil, notConnected(node)
	}
	if n.target != nil {
		return n.dialStream(ctx, up, service, "")
	}
	name, t := rand.Text(), &ticket{make(chan net.Conn), make(chan struct{})}
	n.tickets.Store(name, t)
	defer n.tickets.Delete(name)
	defer close(t.done)
	if _, err := n.calls.CallWhile(ctx, up, dialService, []byte(name+" "+service)); err != nil {
		return nil, err
	}
	select {
	case c := <-t.conn:
		return c, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-up.Done():
		return nil, notConnected(node)
	}
}

func (m *Mesh) acceptor(service string) (func(string, net.Conn), error) {
	if fn := m.acceptors[service]; fn != nil {
		return fn, nil
	}
	return nil, m.refusal(codeGone, fmt.Sprintf("node %q has no service %q", m.o.Name, service))
}

func (m *Mesh) dialSelf(service string) (net.Conn, error) {
	accept, err := m.acceptor(service)
	if err != nil {
		return nil, err
	}
	near, far := net.Pipe()
	if !m.spawn(func() {
		defer context.AfterFunc(m.ctx, func() { _ = far.Close() })()
		accept(m.o.Name, far)
	}) {
		return nil, errClosed
	}
	return near, nil
}

func (n *node) dialStream(ctx, up context.Context, service, ticket string) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(up, cancel)()
	h := n.m.hello(streamLane, n.hello.Session)
	h.Service, h.Ticket = service, ticket
	c, _, err := n.m.endpoint.Dial(ctx, *n.target, h)
	if err != nil {
		return nil, fmt.Errorf("connect to node %q: %w", n.hello.Name, err)
	}
	return n.stream(up, c, service), nil
}

// dialBack dials the byte-stream connection that the other node has requested through dialService.
func (m *Mesh) dialBack(ctx context.Context, from string, req []byte) ([]byte, error) {
	ticket, service, _ := strings.Cut(string(req), " ")
	n, up := m.reach(from)
	if up == nil || n.target == nil {
		return nil, notConnected(from)
	}
	accept, err := m.acceptor(service)
	if err != nil {
		return nil, err
	}
	c, err := n.dialStream(ctx, up, service, ticket)
	if err == nil {
		m.wg.Go(func() { accept(from, c) })
	}
	return nil, err
}

// admitStream returns the function that hands an incoming byte-stream connection to its service's
// handler, or to the Dial call that requested it.
func (n *node) admitStream(c *peering.Conn, h *peering.Hello) (serve func(), err error) {
	p := n.presence.Load()
	if h.Ticket == "" {
		accept, err := n.m.acceptor(h.Service)
		return func() {
			if conn := n.stream(p.ctx, c, h.Service); n.await(p.reported) {
				accept(n.hello.Name, conn)
			}
		}, err
	}
	v, ok := n.tickets.LoadAndDelete(h.Ticket)
	if !ok {
		return nil, n.m.refusal(codeGone, "the request for the stream has ended")
	}
	return func() {
		t, conn := v.(*ticket), n.stream(p.ctx, c, h.Service)
		select {
		case t.conn <- conn:
		case <-t.done:
			_ = conn.Close()
		}
	}, nil
}
