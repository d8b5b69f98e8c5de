package leafnode

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/nats/broker"
	"petiole/internal/nats/websocket"
	"petiole/internal/nats/wire"
)

const (
	// headerRoom is the number of bytes by which a message may exceed max_payload before the
	// connection is closed. Servers add headers to stored messages.
	headerRoom = 64 << 10
	// minControlLine is the least limit for one line, which may hold a JWT, permissions or many
	// queue groups.
	minControlLine = 64 << 10
	// lingerTime is how long a connection may take to send its last lines.
	lingerTime = 500 * time.Millisecond
	// drainTime is how long a stop or a reload waits for the peer to read the queued messages.
	drainTime = 5 * time.Second
)

// conn is one connection, in either role. Its own goroutine shakes hands and then reads; a second
// one writes.
type conn struct {
	s      *Server
	sock   *socket
	ctx    context.Context // its cause is why the connection ends
	cancel context.CancelCauseFunc
	in     reader
	out    writer // belongs to the write loop after the handshake

	// The handshake sets these fields.
	about       Info
	log         *slog.Logger
	tls         *tls.ConnectionState
	leaf        *broker.Leaf
	account     *broker.Account
	rights      rights
	domain      domainClaims
	compression Compression  // as configured
	auto        bool         // the level of compression follows the round-trip time
	headers     bool         // the peer understands headers
	origins     bool         // the peer understands notRequest and markedGroup
	toHub       atomic.Bool  // see broker.LeafNode.ToHub
	reachesHub  atomic.Bool  // the peer is this edge's hub, or has a way to it
	lastSample  atomic.Int64 // see sampleExport
	peerPayload int          // the peer's max_payload; 0 if it is unknown
	loop        string       // see Server.loopSubject
	login       *login       // nil if this server has dialed
	remote      *remote      // nil if the peer has dialed
	dialed      string       // the host and port of the remote's URL
	discovered  func(urls []string)

	inbound inbound
	replies replies

	busy     atomic.Bool  // the read loop is processing input, so the peer's silence is no sign
	draining atomic.Bool  // no further message is queued; see drain
	lastWarn atomic.Int64 // about a subscription
	drops    [causes]dropCounter
	counters counters

	mu        sync.Mutex // the broker calls in with its locks held, so never call the broker under mu
	queue     queue
	level     string // the mode in which this side sends
	announced map[broker.Interest]int
	uploads   map[string]*upload // by subject filter
	responses responses
	pings     int // since the peer was last heard
	pinged    time.Time
	rtt       time.Duration
	pongsDue  int
	drained   chan struct{} // if not nil, it is closed when no PONG is due
}

// counters count the messages of one connection or of all.
type counters struct{ inMsgs, inBytes, outMsgs, outBytes atomic.Uint64 }

func (s *Server) newConn(ctx context.Context, nc net.Conn) *conn {
	set := s.broker.Settings()
	c := &conn{s: s, sock: &socket{Conn: nc, patience: s.writeDeadline}, level: CompressionOff}
	c.ctx, c.cancel = context.WithCancelCause(ctx)
	c.in.from, c.out.to = c.sock, c.sock
	c.in.limits.ControlLine = max(minControlLine, set.MaxControlLine) // no payload before the login
	c.queue.init(set.MaxPending)
	c.about = Info{ID: s.broker.NewID(), Start: time.Now()}
	if a, ok := nc.RemoteAddr().(*net.TCPAddr); ok {
		c.about.IP, c.about.Port = a.IP.String(), a.Port
	}
	c.log = s.log.With("lid", c.about.ID, "addr", nc.RemoteAddr().String())
	return c
}

// run serves the connection until it ends, and returns why it did. handshake ends with a call of
// Server.join.
func (c *conn) run(handshake func() error) error {
	defer context.AfterFunc(c.ctx, func() {
		_ = c.sock.SetReadDeadline(time.Unix(1, 0)) // interrupts the read
		time.AfterFunc(lingerTime, func() { _ = c.sock.Close() })
	})()
	if err := handshake(); err != nil {
		c.cancel(err)
	} else {
		c.serve()
	}
	why := context.Cause(c.ctx)
	if ws, ok := c.sock.Conn.(*websocket.Conn); ok {
		ws.SetCloseStatus(closeStatus(why))
	}
	c.s.leave(c, why)
	if line := farewell(why); line != nil && !c.out.torn && c.out.write(line) == nil {
		c.linger()
	}
	_ = c.sock.Close()
	return why
}

// closeStatus returns the status and text that end a WebSocket.
func closeStatus(why error) (websocket.Status, string) {
	if r, ok := errors.AsType[*refusal](why); ok {
		return websocket.StatusPolicyViolation, r.text
	}
	return broker.CloseStatus(why)
}

// linger reads until the peer closes the connection. Closing a socket with unread input sends a
// reset, which could make the peer miss the error.
func (c *conn) linger() {
	if tcp, ok := c.sock.Conn.(*net.TCPConn); ok && tcp.CloseWrite() == nil {
		_ = tcp.SetReadDeadline(time.Now().Add(lingerTime))
		_, _ = io.Copy(io.Discard, tcp)
	}
}

// within ends the connection with the error unless stop is called within d.
func (c *conn) within(d time.Duration, err error) (stop func() bool) {
	return time.AfterFunc(d, func() { c.cancel(err) }).Stop
}

// secure completes the TLS handshake of tc, which wraps the socket.
func (c *conn) secure(tc *tls.Conn, timeout time.Duration) error {
	if c.in.w > c.in.r {
		return errors.New("the peer sent plain text where TLS must begin")
	}
	ctx, cancel := context.WithTimeout(c.ctx, timeout)
	defer cancel()
	if err := tc.HandshakeContext(ctx); err != nil {
		return fmt.Errorf("TLS handshake: %w", err)
	}
	state := tc.ConnectionState()
	c.in.from, c.out.to, c.tls, c.about.TLS = tc, tc, &state, true
	return nil
}

// compress switches both directions to S2. The handshake so far gives a first round-trip time.
func (c *conn) compress(mode string) {
	c.auto = mode == CompressionAuto
	if c.auto {
		mode = c.compression.level(time.Since(c.about.Start))
	}
	c.level = mode
	c.out.setLevel(mode)
	c.in.decompress()
}

// serve exchanges interest and messages after the handshake.
func (c *conn) serve() {
	// The acceptor's last INFO and its interest leave in one write. At that INFO, nats-server's mirrors
	// ask for their consumers, and wait 30 s if the request finds no subscriber.
	c.announceAll()
	written := make(chan struct{})
	go func() {
		defer close(written)
		c.cancel(c.writeLoop())
	}()
	var helpers sync.WaitGroup
	defer helpers.Wait()
	helpers.Go(c.resumeAcks)
	helpers.Go(c.pruneAcks)
	c.ping()
	c.s.connected(c)
	c.cancel(c.readLoop())
	c.leaf.Close()
	<-written
}

// writeLoop writes the queue, and sends PINGs.
func (c *conn) writeLoop() error {
	tick := time.NewTimer(c.s.broker.Settings().PingInterval)
	defer tick.Stop()
	for {
		select {
		case <-c.ctx.Done():
			return nil
		case <-tick.C:
			tick.Reset(c.s.broker.Settings().PingInterval)
			c.ping()
		case <-c.queue.filled:
			c.mu.Lock()
			chunk, level := c.queue.take(), c.level
			c.mu.Unlock()
			if chunk == nil {
				continue
			}
			c.out.torn = len(chunk.bytes) == writeBlock
			c.out.setLevel(level)
			if err := c.out.write(chunk.bytes); err != nil {
				return err
			}
			c.mu.Lock()
			c.queue.written(chunk)
			c.mu.Unlock()
		}
	}
}

// ping sends a PING, or ends the connection if the peer has been silent for too many.
func (c *conn) ping() {
	most := c.s.broker.Settings().MaxPingsOut
	c.login.checkExpiry() // the wall clock may have leapt
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.pings >= most && !c.busy.Load() {
		c.cancel(wire.ErrStale)
		return
	}
	c.pings++
	if c.pinged.IsZero() {
		c.pinged = time.Now()
	}
	c.enqueuePing()
}

// enqueuePing queues a PING. The caller holds mu.
func (c *conn) enqueuePing() {
	c.pongsDue++
	c.enqueue([]byte("PING\r\n"))
}

// drain prepares an orderly end. It refuses further messages, and waits until the peer has processed the
// earlier ones. A finished write would not show that, because closing a socket can discard its buffer.
func (c *conn) drain() {
	c.draining.Store(true)
	c.mu.Lock()
	if c.drained == nil {
		c.drained = make(chan struct{})
	}
	drained := c.drained
	c.enqueuePing()
	c.mu.Unlock()
	select {
	case <-drained:
	case <-c.ctx.Done():
	case <-time.After(drainTime):
		c.log.Warn("a leaf node has not confirmed its last messages in time, so they may be lost", "waited", drainTime)
	}
}

func (c *conn) onPong() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pongsDue = max(c.pongsDue-1, 0)
	if c.pongsDue == 0 && c.drained != nil {
		close(c.drained)
		c.drained = nil
	}
	if c.pinged.IsZero() {
		return
	}
	c.rtt, c.pinged = time.Since(c.pinged), (time.Time{})
	if c.auto {
		c.level = c.compression.level(c.rtt)
	}
}

// enqueue queues whole operations. The caller holds mu.
func (c *conn) enqueue(parts ...[]byte) {
	if !c.queue.add(parts) {
		c.cancel(errSlowPending)
	}
}

// send is enqueue for a caller that does not hold mu.
func (c *conn) send(line []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.enqueue(line)
}

// info returns a snapshot of a connection that has joined the server.
func (c *conn) info() Info {
	i, n := c.about, &c.counters
	i.InMsgs, i.InBytes, i.OutMsgs, i.OutBytes = n.inMsgs.Load(), n.inBytes.Load(), n.outMsgs.Load(), n.outBytes.Load()
	for why := range c.drops {
		i.Dropped[why] = c.drops[why].n.Load()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	i.RTT, i.Compression, i.Pending, i.Subscriptions = c.rtt, c.level, c.queue.size, len(c.inbound.subs)
	return i
}
