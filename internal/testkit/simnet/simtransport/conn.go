package simtransport

import (
	"cmp"
	"context"
	"crypto/tls"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"petiole/sync/frame"
	"petiole/sync/transport"
)

// conn is one end of a connection. The callers of end, send, deliver and receive hold the
// network's lock.
type conn struct {
	opened atomic.Uint64 // number of lanes that this end has opened

	n       *Network
	addr    netip.AddrPort
	peer    *conn
	ctx     context.Context
	cancel  context.CancelCauseFunc
	changed *sync.Cond

	idle, keepAlive      time.Duration
	idleTimer, pingTimer *time.Timer

	handshake *lane
	state     tls.ConnectionState
	stats     transport.Stats
	packets   []packet // packets in flight to the peer, in order
	controls  []*lane  // control lanes that the peer has opened and this end has not accepted yet
	lanes     []*lane
}

// packet is a simulated packet: an action that runs at the peer once the network delay has passed.
type packet struct {
	due   time.Time
	size  int
	apply func() // nil for a ping or an acknowledgement
	ack   bool
}

func newConn(n *Network, addr netip.AddrPort, idle, keepAlive time.Duration) *conn {
	c := &conn{n: n, addr: addr, changed: sync.NewCond(&n.mu), idle: idle, keepAlive: min(keepAlive, idle/2)}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	c.idleTimer = c.after(idle, func() { c.end(failure(transport.IdleTimeout, "the connection was idle for too long")) })
	if keepAlive > 0 {
		c.pingTimer = c.after(c.keepAlive, func() { c.send(packet{}) })
	}
	return c
}

// after calls fn later, with the lock held.
func (c *conn) after(d time.Duration, fn func()) *time.Timer {
	return time.AfterFunc(d, func() {
		c.n.mu.Lock()
		defer c.n.mu.Unlock()
		fn()
	})
}

func (c *conn) end(cause error) {
	c.cancel(cause)
	c.idleTimer.Stop()
	if c.pingTimer != nil {
		c.pingTimer.Stop()
	}
	c.changed.Broadcast()
}

func (c *conn) send(p packet) {
	if c.Err() != nil {
		return
	}
	c.n.sent[c.addr]++
	c.stats.BytesSent += uint64(p.size)
	p.due = time.Now().Add(c.n.delay)
	if c.packets = append(c.packets, p); len(c.packets) == 1 {
		c.after(c.n.delay, c.deliver)
	}
}

// deliver passes to the peer the packets whose network delay has passed. While any packet is in
// flight, a timer is pending that calls deliver again.
func (c *conn) deliver() {
	for len(c.packets) > 0 {
		p, gone := c.packets[0], c.peer.Err() != nil
		if wait := time.Until(p.due); wait > 0 {
			c.after(wait, c.deliver)
			return
		}
		if c.n.blackhole || gone && c.n.listeners[c.peer.addr] == nil {
			if c.Err() != nil {
				c.packets = nil // discard the packets: a closed end does not retransmit them
			} else {
				c.after(retransmit+2*c.n.delay, c.deliver)
			}
			return
		}
		pop(&c.packets)
		if !gone {
			c.peer.receive(p)
		} else if p.size > 0 { // the peer is gone, so simulate a reset; it comes just after one network delay, so that a close frame from the peer arrives first
			c.after(c.n.delay+time.Nanosecond, func() { c.end(failure(transport.PeerRestarted, "the connection was reset")) })
		}
	}
}

func (c *conn) receive(p packet) {
	c.stats.Arrivals++
	c.stats.BytesReceived += uint64(p.size)
	c.idleTimer.Reset(c.idle)
	if c.pingTimer != nil {
		c.pingTimer.Reset(c.keepAlive)
	}
	if p.apply != nil {
		p.apply()
		c.changed.Broadcast()
	}
	if !p.ack {
		c.send(packet{ack: true})
	}
}

// shakeHands runs the TLS handshake, and closes the connection if that fails.
func (c *conn) shakeHands(ctx context.Context, t *tls.Conn) error {
	stop := context.AfterFunc(ctx, func() { c.Close(&frame.Error{}) })
	err := t.HandshakeContext(context.WithoutCancel(ctx))
	if !stop() {
		return context.Cause(ctx)
	}
	if err != nil {
		c.Close(&frame.Error{})
		return &transport.Error{Kind: transport.Refused, Err: err}
	}
	c.state = t.ConnectionState()
	return nil
}

func (c *conn) Secret() ([]byte, error)  { return transport.Secret(c.state) }
func (c *conn) RemoteAddr() net.Addr     { return net.UDPAddrFromAddrPort(c.peer.addr) }
func (c *conn) Context() context.Context { return c.ctx }
func (c *conn) Err() error               { return context.Cause(c.ctx) }

func (c *conn) Stats() transport.Stats {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	c.stats.RTT = 2 * c.n.delay
	return c.stats
}

func (c *conn) Close(reason *frame.Error) {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	closed := failure(transport.ClosedByPeer, "the peer closed the connection: "+reason.Text)
	closed.Code, closed.Text = reason.Code, reason.Text
	c.send(packet{apply: func() { c.peer.end(closed) }})
	c.end(net.ErrClosed)
}

func (c *conn) OpenControl() (transport.Lane, error) {
	return c.open(context.Background(), &c.peer.controls)
}

func (c *conn) OpenLane(ctx context.Context) (transport.SendLane, error) {
	return c.open(ctx, &c.peer.lanes)
}

func (c *conn) AcceptControl(ctx context.Context) (transport.Lane, error) {
	return c.accept(ctx, &c.controls)
}

func (c *conn) AcceptLane(ctx context.Context) (transport.ReceiveLane, error) {
	return c.accept(ctx, &c.lanes)
}

// open creates a lane (a stream within the connection) and returns this end of it. When the first
// bytes arrive, the other end is added to queue, from which the peer accepts lanes.
func (c *conn) open(ctx context.Context, queue *[]*lane) (*lane, error) {
	here, there := lanePair(c)
	there.announce = queue
	return here, cmp.Or(ctx.Err(), c.Err())
}

func (c *conn) accept(ctx context.Context, queue *[]*lane) (*lane, error) {
	c.n.mu.Lock()
	defer c.n.mu.Unlock()
	err := await(ctx, c.changed, func() bool { return c.Err() != nil || len(*queue) > 0 })
	if err = cmp.Or(err, c.Err()); err != nil {
		return nil, err
	}
	return pop(queue), nil
}
