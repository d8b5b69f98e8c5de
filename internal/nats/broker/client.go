package broker

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/base/subject/transform"
	"petiole/internal/nats/wire"
)

// Sizes of read buffers in bytes. A buffer returns to its pool when the client has no more input
// and no operation is incomplete, so idle clients hold none. A message that does not fit gets a
// larger buffer.
const (
	readSize     = 64 << 10
	readSizeBusy = 128 << 10 // after a read that has filled the buffer; it halves a fast publisher's system calls
	readSizeTLS  = 16 << 10  // the read buffer size with TLS, which fits the largest TLS record; the buffer is kept even while a read blocks
)

// client is one connection. Fields that are neither atomic nor guarded by a lock belong to its read
// loop.
type client struct {
	srv       *Server
	acc       *Account
	sock      net.Conn      // the TCP connection
	conn      net.Conn      // sock, or TLS over it; set before the read loop starts
	raw       *directWriter // writes to the socket without blocking; nil with TLS
	kind      string        // the connection type of the port, or ConnInProcess; see connType
	plainPort bool          // the client has come through the port of Options.MQTTPlain
	attached  bool          // see attached.go
	ws        *wsConn       // nil without WebSocket; set under out.mu before the read loop starts
	log       *slog.Logger
	start     time.Time
	tls       atomic.Bool
	// tlsState holds the negotiated parameters; nil without TLS.
	tlsState atomic.Pointer[tlsState]
	cert     atomic.Pointer[x509.Certificate] // the client's certificate, or nil
	ready    atomic.Bool                      // client.open has completed the connection setup, so protocol lines may be sent
	nonce    string

	foreign atomic.Pointer[Conn] // set if the client speaks MQTT

	out outbound
	pub *Publisher

	ahead []byte // input that was read before the read loop could parse it

	info      atomic.Pointer[ClientInfo] // replaced at CONNECT
	connected bool                       // CONNECT was accepted
	joined    bool                       // the client has been added to the members of its account, acc
	ponged    bool                       // the first PING after CONNECT was answered
	verbose   bool
	pedantic  bool
	echo      bool
	headers   atomic.Bool // CONNECT said that headers are understood
	noResp    bool
	perms     atomic.Pointer[perms]      // nil permits everything
	cred      atomic.Pointer[connectArg] // the credentials of the login; nil before it
	known     atomic.Pointer[knownLogin] // nil unless the login is in a table of known clients
	judged    atomic.Bool                // a login or a failure of the connection has been recorded
	awaiting  atomic.Bool                // the client has yet to authenticate
	async     atomic.Bool                // the server may send INFO updates to the client from now on
	protocol  int                        // protocol level from CONNECT
	changed   atomic.Uint64              // incremented when another goroutine replaces perms, so that the read loop clears its subject cache
	seen      uint64                     // the value that client.changed had when the read loop last cleared its subject cache

	deniedSubs deniedSubs

	authMu  sync.Mutex // held while a login is applied and while permissions are replaced
	proved  proof      // the last successful password check, to avoid repeating bcrypt; guarded by authMu
	mu      sync.Mutex // guards subs and pings
	subs    map[string]*clientSub
	pings   int       // unanswered PINGs
	pinged  time.Time // when the last PING was sent
	pinger  *time.Timer
	authDue *time.Timer
	expiry  *time.Timer
	why     error           // the first reason for closing
	denied  *Refusal        // why Options.Admit refused the client
	life    context.Context // ends with the connection; created by the first call of client.context
	end     context.CancelCauseFunc

	// The settings that client.parse uses for each operation; applySettings loads them.
	maps *transform.Map // the mappings; nil if there are none
	// tracesExternal is set if the account traces messages that have a sampled traceparent header.
	tracesExternal bool
	lim            wire.Limits
	sending        sending

	readAt time.Duration // when the current input was read, by the clock of Server.senders

	closing  atomic.Bool // the connection is closing, and further input is discarded
	parsing  atomic.Bool // the read loop is processing input, not reading
	activity atomic.Int64
	spoke    atomic.Bool // the client has sent at least one byte
	rtt      atomic.Int64
	inMsgs   atomic.Uint64
	inBytes  atomic.Uint64
	seenAct  int64 // the value of the field activity at the last PING; a different value means that the client has been active since
}

// tlsState describes a finished handshake.
type tlsState struct {
	version, cipher uint16
	chain           []*x509.Certificate // as the client has sent it
	at              time.Time
}

// readBuffer holds input that has not been processed yet.
type readBuffer struct {
	own *slab
	buf []byte // the buffer, resliced to the full capacity of the pooled buffer in the field own; nil if none is held
	w   int    // buf[:w] is filled
}

// grow enlarges the buffer to at least n bytes and keeps its contents.
func (in *readBuffer) grow(n int) {
	s := newSlab(n)
	buf := s.b[:cap(s.b)]
	copy(buf, in.buf[:in.w])
	in.free()
	in.own, in.buf = s, buf
}

// grown returns the next size of a read buffer that is full. The buffer doubles, so that its size
// follows the bytes that have arrived and not the length that a PUB announces. Buffers above the
// pooled sizes would become garbage at each doubling. So such a buffer jumps to the needed size
// once an eighth of that size has arrived.
func grown(size, arrived, need int) int {
	if size >= 1<<maxSlabBits && need > size && need <= 8*arrived {
		return need
	}
	return 2 * size
}

// free returns the buffer to its pool.
func (in *readBuffer) free() {
	if in.own != nil {
		in.own.release()
		in.own, in.buf = nil, nil
	}
}

// readLoop serves the client until the connection ends.
func (c *client) readLoop() error {
	var (
		ev   wire.Event
		in   readBuffer
		need = 1 // bytes that must be buffered before parsing can continue
		gone int // bytes discarded while closing
		recv = c.reader(&in)
		mqtt = c.foreign.Load()
	)
	defer in.free()
	if c.ws != nil {
		recv = c.decodeFrames(&in, recv)
	}
	for {
		var n int
		var err error
		if len(c.ahead) > 0 {
			if in.buf == nil {
				in.grow(readSizeTLS)
			}
			n = copy(in.buf[in.w:], c.ahead)
			c.ahead = c.ahead[n:]
		} else {
			n, err = recv()
		}
		if n > 0 && c.closing.Load() {
			gone += n
			if gone > lingerBytes {
				return nil
			}
			n = 0
		}
		if n > 0 {
			c.noteActivity()
			c.spoke.Store(true)
			c.parsing.Store(true)
			in.w += n
			r, filled := 0, in.w == len(in.buf)
			switch {
			case in.w < need:
			case mqtt != nil:
				r, need = mqtt.parse(in.buf[:in.w])
			default:
				r, need = c.parse(in.buf[:in.w], &ev)
			}
			c.endBatch()
			if mqtt != nil {
				mqtt.heardNow()
			}
			c.parsing.Store(false)
			if r > 0 { // the race detector would check a large message again after each read
				in.w = copy(in.buf, in.buf[r:in.w])
			}
			switch {
			case in.w == len(in.buf), need > len(in.buf) && in.w > len(in.buf)/2:
				in.grow(grown(len(in.buf), in.w, need))
			case filled && c.raw != nil && len(in.buf) < readSizeBusy:
				in.grow(readSizeBusy)
			case in.w == 0 && c.raw == nil && len(in.buf) > readSizeTLS:
				in.free()
			}
		}
		switch {
		case err == nil:
		case errors.Is(err, io.EOF):
			c.drain()
			return nil
		case c.closing.Load():
			return nil
		default:
			return err
		}
	}
}

// waitingReader returns a function that reads from the connection, and keeps the read buffer while
// it is blocked.
func (c *client) waitingReader(in *readBuffer) func() (int, error) {
	return func() (int, error) {
		if in.buf == nil {
			in.grow(readSizeTLS)
		}
		return c.conn.Read(in.buf[in.w:])
	}
}

// parse processes the operations in buf. It returns the number of bytes consumed, and the number of
// bytes needed to continue.
func (c *client) parse(buf []byte, ev *wire.Event) (r, need int) {
	var msgs, size uint64
	need = 1
	set := c.refresh()
	for r < len(buf) && !c.closing.Load() {
		if c.awaiting.Load() && buf[r]|0x20 != 'c' && c.loginWithoutConnect(buf[r:]) {
			break
		}
		n, more, err := wire.Next(buf[r:], c.lim, ev)
		if err != nil {
			var we *wire.Error
			errors.As(err, &we)
			if we == wire.ErrMaxPayload {
				c.tracedTooLarge(ev)
			}
			c.fail(we)
			break
		}
		if n == 0 {
			need = more
			break
		}
		r += n
		if set.Trace {
			c.traceIn(ev)
		}
		switch ev.Op {
		case wire.OpPub:
			if c.sending.limited && !c.spend(ev) {
				c.countIn(msgs, size)
				msgs, size = 0, 0
				c.endBatch()
				if !c.pause(costOf(ev)) {
					break
				}
			}
			msgs++
			size += uint64(len(ev.Header) + len(ev.Data))
			c.onPub(ev)
		case wire.OpSub:
			c.pub.changes++
			c.onSub(ev)
		case wire.OpUnsub:
			c.pub.changes++
			c.onUnsub(ev)
		case wire.OpPing:
			c.onPing()
		case wire.OpPong:
			c.onPong()
		case wire.OpConnect:
			c.onConnect(ev.Arg, buf[r:])
		case wire.OpInfo:
			var doc info
			if json.Unmarshal(ev.Arg, &doc) != nil {
				c.fail(wire.ErrParser)
			}
		case wire.OpErr:
			c.finish(&clientError{string(ev.Arg)}, "")
		}
	}
	c.countIn(msgs, size)
	return r, need
}

// refresh applies the current settings and permissions before input is parsed, and returns the
// settings.
func (c *client) refresh() *settings {
	set := c.srv.set.Load()
	c.applySettings(set)
	if n := c.changed.Load(); n != c.seen {
		c.seen = n
		c.pub.cache.Forget() // the cached lookups include permission checks that are now outdated
	}
	return set
}

// countIn adds the messages of one read to the counters of the client and its account.
func (c *client) countIn(msgs, size uint64) {
	if msgs > 0 {
		c.inMsgs.Add(msgs)
		c.inBytes.Add(size)
		c.acc.inMsgs.Add(msgs)
		c.acc.inBytes.Add(size)
		c.usage().Add(c.readAt, msgs, size)
	}
}

// applySettings loads the mappings and limits that client.parse uses. They come from the server's
// settings, the account's settings and the client's login.
func (c *client) applySettings(set *settings) {
	own := c.acc.set.Load()
	c.maps, c.tracesExternal = own.maps, own.TraceDest != ""
	payload := minLimit(set.MaxPayload, own.MaxPayload)
	if adm := c.info.Load().Admission; adm != nil {
		payload = minLimit(payload, adm.MaxPayload)
	}
	c.lim = wire.Limits{ControlLine: set.MaxControlLine, ConnectLine: set.MaxConnectLine, Payload: max(payload, 0)}
	c.sending.follow(set, c.info.Load())
}

// maxSubs returns the client's subscription limit. 0 is unlimited, and a negative value allows
// none.
func (c *client) maxSubs() int {
	most := minLimit(c.srv.set.Load().MaxSubs, c.acc.set.Load().MaxSubs)
	if adm := c.info.Load().Admission; adm != nil {
		most = minLimit(most, adm.MaxSubs)
	}
	return most
}

// endBatch runs after the input from one read has been parsed. It runs the work that handlers have
// deferred, and flushes the queues of the clients that got messages.
func (c *client) endBatch() {
	p := c.pub
	for _, fn := range p.later {
		fn()
	}
	clear(p.later)
	p.later = p.later[:0]
	p.afterRead()
	if len(p.dirty) > 0 || p.backlogs != nil {
		p.flush(true)
	}
	c.awaitInterest()
}

// forget drops the client's references to other clients after its read loop has ended. Publishers
// keep a closed client in their caches for a while. If that client still referred to the clients
// that it had published to, an ever longer chain of closed clients would escape garbage collection.
func (c *client) forget() {
	c.pub.forget()
	c.sending.end()
	c.out.mu.Lock()
	c.out.by = nil
	c.out.mu.Unlock()
}
