package link

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"petiole/sync/frame"
)

// Limits of a connection, in bytes unless said otherwise.
const (
	helloLimit   = 64 << 10 // content of a frame before the edge is known
	controlLimit = 64 << 10 // content of any frame on the control stream
	maxOutbox    = 1 << 20  // control frames that the peer has not taken yet
	maxAnswers   = 8 << 20  // answers among them, which count apart: one may be large, and the line slow
	helloTimeout = 10 * time.Second
)

func (t *Timing) defaults() {
	set := func(d *time.Duration, v time.Duration) {
		if *d <= 0 {
			*d = v
		}
	}
	set(&t.Reconnect, DefaultReconnect)
	set(&t.Attempt, DefaultAttempt)
	set(&t.Ping, DefaultPing)
	set(&t.Idle, DefaultIdle)
	set(&t.RetryMin, DefaultRetryMin)
	set(&t.RetryMax, DefaultRetryMax)
	set(&t.Part, DefaultPart)
}

// ListenFunc opens a UDP socket. Simulations supply one; nil is [net.ListenUDP].
type ListenFunc func(network string, addr *net.UDPAddr) (net.PacketConn, error)

func (f ListenFunc) open(network string, addr *net.UDPAddr) (net.PacketConn, error) {
	if f != nil {
		return f(network, addr)
	}
	sock, err := net.ListenUDP(network, addr)
	if err != nil {
		return nil, err
	}
	return sock, nil
}

// packetSize is that of the packets sent, in octets of UDP payload: the least that a way
// for QUIC carries (RFC 9000, section 14). It fits through tunnels and over IPv6 with
// its smallest MTU of 1,280. Larger ones are not tried: when the way changes, those
// under way would be lost one round after the other.
const packetSize = 1200

// quicConfig is common to both ends. Streams, and windows, differ.
func quicConfig(t *Timing) *quic.Config {
	return &quic.Config{
		InitialPacketSize: packetSize, DisablePathMTUDiscovery: true,

		HandshakeIdleTimeout: t.Attempt,
		MaxIdleTimeout:       t.silence(),
		KeepAlivePeriod:      t.Ping,
	}
}

// silence is after how long without a packet QUIC gives a connection up, if the peer
// does not ask for less. The edge notices earlier, see watch; for the hub this is all.
func (t *Timing) silence() time.Duration { return 2*t.Ping + t.Idle }

// tlsSecret returns the secret that binds credentials to the connection.
func tlsSecret(c *quic.Conn) ([]byte, error) {
	st := c.ConnectionState().TLS
	b, err := st.ExportKeyingMaterial(frame.ExporterLabel, nil, 32)
	if err != nil {
		return nil, fmt.Errorf("export secret of the TLS connection: %w", err)
	}
	return b, nil
}

// closeWith ends a connection for a reason that the peer gets to see.
func closeWith(c *quic.Conn, e *frame.Error) {
	const maxReason = 600 // it has to fit into one packet
	c.CloseWithError(quic.ApplicationErrorCode(e.Code), shorten(e.Text, maxReason))
}

// remote returns the error with which the peer closed the connection, nil if
// it ended otherwise.
func remote(err error) *frame.Error {
	var app *quic.ApplicationError
	if errors.As(err, &app) && app.Remote {
		return &frame.Error{Code: frame.Code(app.ErrorCode), Text: app.ErrorMessage}
	}
	return nil
}

// asError returns the error as it is told to the peer.
func asError(err error, code frame.Code) *frame.Error {
	var fe *frame.Error
	if errors.As(err, &fe) {
		return fe
	}
	switch {
	case errors.Is(err, frame.ErrTooLarge):
		code = frame.CodeTooLarge
	case errors.Is(err, frame.ErrMalformed), errors.Is(err, frame.ErrChecksum),
		errors.Is(err, frame.ErrUnknownType), errors.Is(err, frame.ErrChain):
		code = frame.CodeProtocol
	}
	return &frame.Error{Code: code, Text: err.Error()}
}

// outbox writes control frames from many goroutines to one stream, without
// blocking them. Positions are coalesced: only the latest of each offer goes.
// It has a goroutine only while it writes: a hub has thousands of idle links.
type outbox struct {
	w     *quic.Stream
	wrote func()                  // called before each write
	brief bool                    // positions go in their brief form
	fail  context.CancelCauseFunc // called when a write fails or the peer takes nothing

	mu    sync.Mutex
	idle  bool // started, not failed, and no flush runs
	buf   []byte
	spare []byte // the buffer of the latest write
	large int    // octets of answers in buf
	pos   map[uint32]queuedPosition
	order []uint32 // offers in pos
}

// queuedPosition is an acknowledgement that waits to be written.
type queuedPosition struct {
	frame.Position
	complete bool // it must not go in its brief form
}

// newOutbox returns an outbox that only queues until start is called.
func newOutbox(w *quic.Stream, fail context.CancelCauseFunc) *outbox {
	return &outbox{w: w, wrote: func() {}, fail: fail, pos: map[uint32]queuedPosition{}}
}

// start begins writing. It is called once.
func (o *outbox) start() { go o.flush() }

// add queues what fn appends.
func (o *outbox) add(fn func([]byte) []byte) {
	o.mu.Lock()
	full := len(o.buf)-o.large > maxOutbox
	if !full {
		o.buf = fn(o.buf)
	}
	o.mu.Unlock()
	if full {
		o.fail(&frame.Error{Code: frame.CodeTooLarge, Text: "control frames are not taken by their receiver"})
	}
	o.kick()
}

// answer queues an answer, which fn appends, if there is room.
func (o *outbox) answer(fn func([]byte) []byte) (queued bool) {
	o.mu.Lock()
	if queued = o.large <= maxAnswers; queued {
		before := len(o.buf)
		o.buf = fn(o.buf)
		o.large += len(o.buf) - before
	}
	o.mu.Unlock()
	o.kick()
	return queued
}

// position queues an acknowledgement, replacing an earlier one of the offer. complete says that
// the edge needs its counts, because the hub has not stored all that it was sent.
func (o *outbox) position(offer uint32, p frame.Position, complete bool) {
	p.Ladder = nil
	o.mu.Lock()
	if _, queued := o.pos[offer]; !queued {
		o.order = append(o.order, offer)
	}
	o.pos[offer] = queuedPosition{p, complete || o.pos[offer].complete}
	o.mu.Unlock()
	o.kick()
}

// kick starts a flush unless one runs.
func (o *outbox) kick() {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.idle {
		o.idle = false
		go o.flush()
	}
}

// flush writes until the queue is empty or the stream fails.
func (o *outbox) flush() {
	for out := o.take(); len(out) > 0; out = o.take() {
		o.wrote()
		if _, err := o.w.Write(out); err != nil {
			o.fail(fmt.Errorf("write control stream: %w", err))
			return
		}
	}
}

// maxSpare bounds the buffers that an outbox keeps for reuse, in octets.
const maxSpare = 4 << 10

// take returns the queued frames, valid until the next call. If there are none, the
// outbox becomes idle.
func (o *outbox) take() []byte {
	o.mu.Lock()
	defer o.mu.Unlock()
	out := o.buf
	for _, id := range o.order {
		p := o.pos[id]
		if o.brief && !p.complete {
			out = frame.AppendAck(out, id, &p.Position)
		} else {
			out = frame.AppendPosition(out, id, &p.Position)
		}
	}
	clear(o.pos)
	o.buf, o.spare, o.order, o.large = o.spare[:0], out, o.order[:0], 0
	if cap(out) > maxSpare {
		o.spare = nil
	}
	o.idle = len(out) == 0
	return out
}
