package peering

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"

	"petiole/internal/base/varint"
)

var (
	// ErrNotSent means that a call has not reached the service. It is safe to retry the call.
	ErrNotSent = errors.New("the request was not delivered")
	// ErrNoService is the kind of ErrNotSent that a node without the service returns, such as one without JetStream.
	ErrNoService = fmt.Errorf("%w: the node has no service", ErrNotSent)
	// ErrUnknown means that a call got no response. The service may or may not have acted on it.
	ErrUnknown = errors.New("the request was not answered")
)

// RemoteError is the error that a service has returned.
type RemoteError struct{ Text string }

func (e *RemoteError) Error() string { return e.Text }

// Service handles a call on its own goroutine, and may retain req. ctx ends when the caller cancels
// or disconnects.
type Service func(ctx context.Context, from string, req []byte) ([]byte, error)

// Services are the services of a node, by name. A node may call itself while it still adds some.
type Services struct{ byName sync.Map }

// Add registers a service.
func (s *Services) Add(name string, serve Service) { s.byName.Store(name, serve) }

// response is the result of a call.
type response struct {
	status uint64
	body   []byte
}

// Statuses of a response.
const (
	answered  = iota
	failed    // the service returned an error; the response's body is the error's text
	noService // the node has no such service; the response's body is the service's name
	abandoned // the service failed after its context had ended
)

func (s *Services) run(ctx context.Context, from, name string, req []byte) response {
	if name == barrierService {
		return response{}
	}
	serve, ok := s.byName.Load(name)
	if !ok {
		return response{noService, []byte(name)}
	}
	body, err := serve.(Service)(ctx, from, req)
	switch {
	case err != nil && ctx.Err() != nil:
		return response{abandoned, []byte(err.Error())}
	case err != nil:
		return response{failed, []byte(err.Error())}
	case len(body) > MaxContent:
		return response{abandoned, fmt.Appendf(nil, "a response of %d bytes is too large", len(body))}
	}
	return response{answered, body}
}

func (a response) result() ([]byte, error) {
	switch a.status {
	case answered:
		return a.body, nil
	case failed:
		return nil, &RemoteError{string(a.body)}
	case noService:
		return nil, fmt.Errorf("%w %q", ErrNoService, a.body)
	}
	return nil, fmt.Errorf("%w: %s", ErrUnknown, a.body)
}

// Call calls one of this node's own services. It returns the same kinds of errors as a call to
// another node.
func (s *Services) Call(ctx context.Context, from, name string, req []byte) ([]byte, error) {
	a := s.run(ctx, from, name, bytes.Clone(req))
	if a.status == abandoned && ctx.Err() != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnknown, ctx.Err())
	}
	return a.result()
}

// maxPendingCalls is the backlog, in bytes, at which a connection refuses new calls.
const maxPendingCalls = 64 << 20

// Calls makes and serves the remote procedure calls on one connection.
type Calls struct {
	life     context.Context
	out      *Outbox
	peer     string
	services *Services
	open     func() <-chan struct{}
	wg       sync.WaitGroup

	mu      sync.Mutex
	last    uint64
	waiting map[uint64]chan response
	serving map[uint64]context.CancelFunc
}

// NewCalls returns the Calls of a connection. The context in the argument life must end when the
// connection does. If the function open is not nil, incoming calls wait until the channel that it
// returns is closed.
func NewCalls(life context.Context, out *Outbox, peer string, services *Services, open func() <-chan struct{}) *Calls {
	return &Calls{
		life: life, out: out, peer: peer, services: services, open: open,
		waiting: map[uint64]chan response{}, serving: map[uint64]context.CancelFunc{},
	}
}

// Call sends a request and waits for its response.
func (c *Calls) Call(ctx context.Context, service string, req []byte) ([]byte, error) {
	return c.CallWhile(ctx, c.life, service, req)
}

// CallWhile is like Call, but treats the peer as gone once the second context (up) ends. That
// context must end no later than the connection.
func (c *Calls) CallWhile(ctx, up context.Context, service string, req []byte) ([]byte, error) {
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotSent, err)
	}
	if len(req) > MaxContent {
		return nil, fmt.Errorf("%w: a request of %d bytes is too large", ErrNotSent, len(req))
	}
	var timeout time.Duration
	if at, ok := ctx.Deadline(); ok {
		timeout = max(time.Until(at), 1)
	}
	id, done := c.expect()
	defer c.takeWaiter(id)
	if up.Err() != nil || !c.out.Offer(maxPendingCalls, func(dst []byte) []byte {
		at := len(dst)
		dst = binary.AppendUvarint(binary.AppendUvarint(beginFrame(dst, typeCall), id), uint64(timeout))
		return endFrame(append(appendText(dst, service), req...), at)
	}) {
		return nil, fmt.Errorf("%w: %s is gone or does not keep up", ErrNotSent, c.peer)
	}
	select {
	case a := <-done:
		return a.result()
	case <-ctx.Done():
		c.out.Add(func(dst []byte) []byte { return AppendNumber(dst, typeCancel, id) })
		return nil, fmt.Errorf("%w: %w", ErrUnknown, ctx.Err())
	case <-up.Done():
		if len(done) > 0 {
			return (<-done).result()
		}
		c.out.Add(func(dst []byte) []byte { return AppendNumber(dst, typeCancel, id) })
		return nil, fmt.Errorf("%w: the connection to %s has ended", ErrUnknown, c.peer)
	}
}

// barrierService is a service that does nothing and responds at once. Every node has it, for
// [Calls.Barrier].
const barrierService = "barrier"

// Barrier waits until the peer has processed all frames that are queued for it now, or until the
// peer is gone. When it returns, this node has also processed the frames that the peer had queued
// before it responded.
func (c *Calls) Barrier(ctx context.Context) error { return c.BarrierWhile(ctx, c.life) }

// BarrierWhile is like Barrier, but treats the peer as gone once the second context (up) ends.
func (c *Calls) BarrierWhile(ctx, up context.Context) error {
	if _, err := c.CallWhile(ctx, up, barrierService, nil); err != nil && up.Err() == nil {
		return fmt.Errorf("wait for %s: %w", c.peer, err)
	}
	return nil
}

// Frame handles a frame that belongs to a call, and ignores all others. It never blocks.
func (c *Calls) Frame(t Type, content []byte) error {
	in := varint.NewReader(content)
	switch t {
	case typeCall:
		if id, timeout, service := in.Uint(), in.Uint(), in.Bytes(); !in.Failed() {
			c.serve(id, time.Duration(min(timeout, math.MaxInt64)), string(service), bytes.Clone(in.Rest()))
		}
	case typeResponse:
		id, status := in.Uint(), in.Uint()
		if done := c.takeWaiter(id); done != nil && !in.Failed() {
			done <- response{status, bytes.Clone(in.Rest())}
		}
	case typeCancel:
		c.cancel(in.Uint())
	}
	return readErr(&in, "call")
}

// Wait waits for the running service calls. Frame must not be called afterwards.
func (c *Calls) Wait() { c.wg.Wait() }

func (c *Calls) serve(id uint64, timeout time.Duration, service string, req []byte) {
	ctx := c.begin(id, timeout)
	c.wg.Go(func() {
		defer c.cancel(id)
		if c.open != nil {
			select {
			case <-c.open():
			case <-ctx.Done():
				return
			}
		}
		a := c.services.run(ctx, c.peer, service, req)
		if a.status == abandoned && ctx.Err() != nil { // send no response, because the caller has already got an error from its own context
			return
		}
		c.out.Add(func(dst []byte) []byte {
			at := len(dst)
			dst = binary.AppendUvarint(binary.AppendUvarint(beginFrame(dst, typeResponse), id), a.status)
			return endFrame(append(dst, a.body...), at)
		})
	})
}

// begin registers an incoming call, and returns the context in which its service runs.
func (c *Calls) begin(id uint64, timeout time.Duration) (ctx context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if timeout > 0 {
		ctx, c.serving[id] = context.WithTimeout(c.life, timeout)
	} else {
		ctx, c.serving[id] = context.WithCancel(c.life)
	}
	return ctx
}

func (c *Calls) cancel(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if cancel := c.serving[id]; cancel != nil {
		delete(c.serving, id)
		cancel()
	}
}

func (c *Calls) expect() (uint64, chan response) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last++
	c.waiting[c.last] = make(chan response, 1)
	return c.last, c.waiting[c.last]
}

func (c *Calls) takeWaiter(id uint64) chan response {
	c.mu.Lock()
	defer c.mu.Unlock()
	done := c.waiting[id]
	delete(c.waiting, id)
	return done
}
