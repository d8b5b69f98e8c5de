package mqttrelay

import (
	"bufio"
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"

	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
	"petiole/sync/frame"
)

// service names the protocol. A node opens one connection for each stream that another node leads, so
// a blocked stream delays no other. Each direction is a stream of gob values, cut into the link's
// checksummed frames. Fields and operations may be added, but names and numbers never change.
const service = "mqtt/1"

type op uint8

// Each operation is the method of that name in [mqttsession.Service], [mqttsession.Conn] or [Relay].
const (
	opConnect op = iota + 1
	opUpdate
	opFetch
	opRefetch
	opPushRetained
	opClose
	opList
	opRemove
	opRetain
	opReadRetained
	opSettle
	opTotals
	opPassOn
)

// request is a call. The leader begins opUpdate and opRetain in the order of their arrival, and before
// any later request.
type request struct {
	Op      op
	Call    uint64 // repeated in the response; 0 if the caller wants none
	Conn    uint64 // the number that the caller has given to a connection
	Account string

	Name     string // a client ID or a filter
	N        int
	Packets  []uint16
	Connect  *mqttsession.Connect
	Update   *mqttsession.Update
	Retained []mqttsession.Retained
	Delivery *mqttsession.Delivery
	Close    mqttsession.Close
	Message  *mqttsession.Message
	Producer broker.Producer
	Query    *mqttsession.RetainedQuery
}

// response answers a call. If Call is 0, it is Client.Ended or, without an error, Client.Ready.
type response struct {
	Call, Conn uint64
	Err        *failure

	State      mqttsession.State
	Deliveries []mqttsession.Delivery
	Passed     bool
	Sessions   []mqttsession.Info
	Stats      mqttsession.Stats
	Page       mqttsession.RetainedPage
	Cause      broker.Cause
	Reason     string
}

var (
	// errMoved means that a call has had no effect, and the stream's leader may be another node.
	errMoved = fmt.Errorf("%w: its leader is changing", mqttsession.ErrUnavailable)
	// errLinkLost means that a call may or may not have had an effect.
	errLinkLost = fmt.Errorf("%w: the connection to its leader has ended", mqttsession.ErrUnavailable)
)

// kinds lists the errors that callers tell apart. A failure names one by its index.
var kinds = []error{errMoved, mqttsession.ErrNotOwner, mqttsession.ErrTooMany, mqttsession.ErrTakenOver, mqttsession.ErrRemoved, mqttsession.ErrNotFound, mqttsession.ErrNoRoom}

// failure is an error from another node.
type failure struct {
	Kind int // -1: mqttsession.ErrUnavailable
	Text string
}

func failureOf(err error) *failure {
	if err == nil {
		return nil
	}
	return &failure{slices.IndexFunc(kinds, func(kind error) bool { return errors.Is(err, kind) }), err.Error()}
}

func (f *failure) Error() string { return f.Text }

func (f *failure) Unwrap() error {
	if f.Kind < 0 || f.Kind >= len(kinds) {
		return mqttsession.ErrUnavailable
	}
	return kinds[f.Kind]
}

// unavailable wraps err in [mqttsession.ErrUnavailable], unless it is nil or has a meaning for sessions.
func unavailable(err error) error {
	if err == nil || errors.Is(err, mqttsession.ErrUnavailable) || failureOf(err).Kind >= 0 {
		return err
	}
	return fmt.Errorf("%w: %w", mqttsession.ErrUnavailable, err)
}

const (
	maxPiece  = 64 << 10 // the most bytes in one frame
	maxUnsent = 8 << 20  // see awaitRoom
)

// wire is one end of a connection.
type wire struct {
	ctx    context.Context // ends with the connection
	cancel context.CancelFunc
	wake   lifecycle.Signal

	mu      sync.Mutex
	encoder *gob.Encoder
	unsent  bytes.Buffer
	taken   chan struct{} // closed when the writer takes unsent; nil unless a sender waits for that
}

func newWire(ctx context.Context) *wire {
	w := &wire{wake: lifecycle.NewSignal()}
	w.ctx, w.cancel = context.WithCancel(ctx)
	w.encoder = gob.NewEncoder(&w.unsent)
	return w
}

// send queues a request or a response. It does not block, and does not retain v.
func (w *wire) send(v any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ctx.Err() == nil && w.encoder.Encode(v) != nil {
		w.cancel()
	}
	w.wake.Wake()
}

// awaitRoom waits while much is unsent. Only a sender that no window limits needs it.
func (w *wire) awaitRoom() {
	w.mu.Lock()
	if w.unsent.Len() < maxUnsent {
		w.mu.Unlock()
		return
	}
	if w.taken == nil {
		w.taken = make(chan struct{})
	}
	taken := w.taken
	w.mu.Unlock()
	select {
	case <-taken:
	case <-w.ctx.Done():
	}
}

// run writes what is queued, and calls next for each incoming value, until either fails.
func (w *wire) run(conn net.Conn, next func(*gob.Decoder) error) {
	context.AfterFunc(w.ctx, func() { _ = conn.Close() })
	var writer sync.WaitGroup
	defer writer.Wait()
	defer w.cancel()
	writer.Go(func() { w.write(conn) })
	in := gob.NewDecoder(&unframer{frames: frame.NewReader(bufio.NewReader(conn), maxPiece)})
	for {
		if next(in) != nil {
			return
		}
	}
}

func (w *wire) write(conn net.Conn) {
	defer w.cancel()
	for {
		select {
		case <-w.wake:
		case <-w.ctx.Done():
			return
		}
		w.mu.Lock()
		content := w.unsent.Bytes()
		w.unsent = (bytes.Buffer{})
		if w.taken != nil {
			close(w.taken)
			w.taken = nil
		}
		w.mu.Unlock()
		for piece := range slices.Chunk(content, maxPiece) {
			if _, err := conn.Write(frame.Append(nil, frame.TypeBatch, piece, false)); err != nil {
				return
			}
		}
	}
}

// unframer reads the contents of frames as one stream of bytes.
type unframer struct {
	frames    *frame.Reader
	buf, rest []byte
}

func (u *unframer) Read(p []byte) (n int, err error) {
	for len(u.rest) == 0 {
		if _, u.buf, err = u.frames.Next(u.buf); err != nil {
			return 0, err
		}
		u.rest = u.buf
	}
	n = copy(p, u.rest)
	u.rest = u.rest[n:]
	return n, nil
}
