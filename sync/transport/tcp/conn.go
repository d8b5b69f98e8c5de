package tcp

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"petiole/sync/frame"
	"petiole/sync/internal/display"
	"petiole/sync/transport"
)

const (
	// closeWait is how long Close waits for the socket to take the reason.
	closeWait = 250 * time.Millisecond
	// linger is how long the socket is still read after this end has stopped writing. Closing it
	// with unread bytes would reset the connection, and the peer could miss the reason.
	linger = time.Second
)

// conn implements [transport.Conn] and [transport.PathReporter]. One goroutine reads the socket (receive.go), and never waits for a
// lane's reader. Another runs only while there is something to write (send.go).
type conn struct {
	wire            wire
	congestion      congestion
	tls             *tls.Conn
	dialed          bool // this end is the edge
	idle, keepAlive time.Duration
	ctx             context.Context
	cancel          context.CancelCauseFunc

	mu      sync.Mutex // guards the rest, and the lanes
	changed sync.Cond  // a lane may be accepted or opened, or the connection has ended

	senders   map[uint64]*sender
	receivers map[uint64]*receiver // the peer's lanes
	lastOwn   uint64               // the number of this end's latest lane
	lastPeer  uint64
	arrived   []*receiver // lanes that wait for AcceptLane
	spare     int         // bytes by which the lanes' windows may still grow

	ready   []*sender // lanes with a Write under way, in the order of their turns
	signals []byte    // segments without data, which leave first
	writing bool      // the writing goroutine runs, or has ended for good
	flushed chan struct{}

	watchdog, ackTimer *time.Timer
	ackDue             bool
	laneSent           time.Time // when data of a one-way lane last left
	pinged, measured   time.Time // when the unanswered ping left (zero: none), and when the last pong came
	measureAt          uint64    // the wire's traffic from which the round trip is measured again
	rtt, deviation     time.Duration
}

func newConn(sock net.Conn, o *transport.Options) *conn {
	c := &conn{wire: wire{Conn: sock, born: time.Now()}, idle: o.Idle, keepAlive: o.KeepAlive, spare: sharedWindow}
	c.ctx, c.cancel = context.WithCancelCause(context.Background())
	c.changed.L = &c.mu
	c.congestion.start(sock)
	return c
}

// start begins to exchange segments, after the handshake.
func (c *conn) start() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.senders, c.receivers = map[uint64]*sender{0: newSender(c, 0, 0)}, map[uint64]*receiver{0: newReceiver(c, 0)}
	c.rtt, c.deviation, c.measured = c.wire.rtt, c.wire.rtt/2, time.Now()
	c.wire.partial, c.wire.stalled = false, c.acknowledge
	c.watchdog = time.AfterFunc(0, c.watch)
	go c.receive()
}

// watch pings a silent peer, and ends the connection after the idle timeout.
func (c *conn) watch() {
	silence := c.wire.silence()
	if silence >= c.idle {
		c.fail(&transport.Error{Kind: transport.IdleTimeout, Err: errors.New("the connection was idle for too long")})
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.Err() != nil {
		return
	}
	next := c.idle - silence
	if c.keepAlive > silence {
		next = min(next, c.keepAlive-silence)
	} else if c.keepAlive > 0 {
		c.ping()
		next = min(next, c.keepAlive)
	}
	c.watchdog.Reset(next)
}

// end ends the connection and wakes its users, unless it has ended. The caller holds the lock.
func (c *conn) end(cause error) (first bool) {
	if c.Err() != nil {
		return false
	}
	c.cancel(cause)
	c.watchdog.Stop()
	c.changed.Broadcast()
	for _, s := range c.senders {
		s.changed.Broadcast()
	}
	for _, r := range c.receivers {
		r.chunks = nil
		r.changed.Broadcast()
	}
	c.ready = nil
	return true
}

// fail ends the connection without telling the peer why.
func (c *conn) fail(cause error) {
	c.mu.Lock()
	first := c.end(cause)
	c.mu.Unlock()
	if first {
		c.wire.Close()
	}
}

func (c *conn) Close(reason *frame.Error) { c.close(reason, net.ErrClosed) }

// close ends the connection with cause, and sends reason to the peer.
func (c *conn) close(reason *frame.Error, cause error) {
	c.mu.Lock()
	if !c.end(cause) {
		c.mu.Unlock()
		return
	}
	text := display.Shorten(reason.Text, maxReason)
	c.signals = append(header{kindClose, uint64(reason.Code), uint64(len(text))}.append(nil), text...)
	flushed := make(chan struct{})
	c.flushed = flushed
	c.kick()
	c.mu.Unlock()
	c.wire.SetDeadline(time.Now().Add(linger)) // then the reading goroutine closes the socket
	select {
	case <-flushed:
	case <-time.After(closeWait):
	}
}

func (c *conn) Secret() ([]byte, error)  { return transport.Secret(c.tls.ConnectionState()) }
func (c *conn) RemoteAddr() net.Addr     { return c.wire.RemoteAddr() }
func (c *conn) Context() context.Context { return c.ctx }
func (c *conn) Err() error               { return context.Cause(c.ctx) }
func (c *conn) Path() transport.Path     { return c.congestion.path() }

// Stats counts the bytes of TLS, without the headers of TCP and IP.
func (c *conn) Stats() transport.Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	return transport.Stats{
		RTT: c.rtt, RTTDeviation: c.deviation,
		Arrivals: c.wire.arrivals.Load(), BytesReceived: c.wire.received.Load(), BytesSent: c.wire.sent.Load(),
		HeadersSent: c.wire.overhead(), Repair: time.Duration(c.congestion.repair.Load()),
	}
}

func (c *conn) OpenControl() (transport.Lane, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return control{c.senders[0], c.receivers[0]}, c.Err()
}

func (c *conn) AcceptControl(ctx context.Context) (transport.Lane, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.await(ctx, func() bool { return c.receivers[0].begun }); err != nil {
		return nil, err
	}
	return control{c.senders[0], c.receivers[0]}, nil
}

func (c *conn) OpenLane(ctx context.Context) (transport.SendLane, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.await(ctx, func() bool { return len(c.senders) <= transport.MaxLanes }); err != nil {
		return nil, err
	}
	c.lastOwn++
	s := newSender(c, c.lastOwn, transport.UrgencyBulk)
	c.senders[s.id] = s
	c.signal(header{kind: kindData, lane: s.id})
	return s, nil
}

func (c *conn) AcceptLane(ctx context.Context) (transport.ReceiveLane, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.await(ctx, func() bool { return len(c.arrived) > 0 }); err != nil {
		return nil, err
	}
	r := c.arrived[0]
	c.arrived = slices.Delete(c.arrived, 0, 1)
	return r, nil
}

// await waits until ok is true, or ctx or the connection ends. The caller holds the lock.
func (c *conn) await(ctx context.Context, ok func() bool) error {
	defer context.AfterFunc(ctx, func() { c.wake(&c.changed) })()
	for {
		switch {
		case c.Err() != nil:
			return c.Err()
		case ctx.Err() != nil:
			return ctx.Err()
		case ok():
			return nil
		}
		c.changed.Wait()
	}
}

// wake takes the lock and wakes the goroutines that wait for cond.
func (c *conn) wake(cond *sync.Cond) {
	c.mu.Lock()
	defer c.mu.Unlock()
	cond.Broadcast()
}
