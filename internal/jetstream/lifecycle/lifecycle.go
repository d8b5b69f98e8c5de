// Package lifecycle tracks the goroutines of an engine, its shutdown and its first fatal error.
package lifecycle

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"petiole/storage"
)

// ErrClosed means that the engine has been closed.
var ErrClosed = errors.New("JetStream has been closed")

// Group tracks the goroutines, the shutdown and the first fatal error of one engine. All parts of
// the engine share it. A shutdown calls BeginClose, Cancel, Seal and Wait, in that order.
type Group struct {
	ctx     context.Context
	cancel  context.CancelFunc
	closing atomic.Bool

	onFail   func(error)
	failed   atomic.Bool
	failOnce sync.Once
	failure  error // the first fatal error; set before the channel broken is closed
	broken   chan struct{}

	wg     sync.WaitGroup
	mu     sync.Mutex // guards sealed
	sealed bool
}

// New returns a running group. onFail, if not nil, gets the first fatal error.
func New(onFail func(error)) *Group {
	g := &Group{onFail: onFail, broken: make(chan struct{})}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	return g
}

// Go runs fn on a new goroutine, and Wait waits for that goroutine. Once Seal has been called, Go
// does not run fn and reports false.
func (g *Group) Go(fn func()) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.sealed {
		return false
	}
	g.wg.Go(fn)
	return true
}

// Run is like Go, but treats an error from fn as fatal for the engine. Errors caused by the
// shutdown are ignored.
func (g *Group) Run(fn func() error) {
	g.Go(func() {
		err := fn()
		interrupted := errors.Is(err, context.Canceled) || errors.Is(err, storage.ErrClosed) || errors.Is(err, ErrClosed)
		if err == nil || interrupted && g.Closing() {
			return
		}
		g.Fail(err)
	})
}

// BeginClose starts the shutdown. It reports false if the shutdown has already started.
func (g *Group) BeginClose() bool { return !g.closing.Swap(true) }

// Closing reports whether the shutdown has started.
func (g *Group) Closing() bool { return g.closing.Load() }

// Cancel tells all goroutines to end.
func (g *Group) Cancel() { g.cancel() }

// Context returns the context that Cancel cancels.
func (g *Group) Context() context.Context { return g.ctx }

// Done is closed by Cancel.
func (g *Group) Done() <-chan struct{} { return g.ctx.Done() }

// Seal makes Go refuse further goroutines.
func (g *Group) Seal() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.sealed = true
}

// Wait waits for all goroutines.
func (g *Group) Wait() { g.wg.Wait() }

// Fail records a failure of the storage. Nothing is acknowledged afterwards.
func (g *Group) Fail(err error) {
	g.failed.Store(true)
	g.failOnce.Do(func() {
		g.failure = err
		close(g.broken)
		if g.onFail != nil {
			g.onFail(err)
		}
	})
}

// Failed reports whether the storage has failed.
func (g *Group) Failed() bool { return g.failed.Load() }

// Broken is closed when the storage has failed.
func (g *Group) Broken() <-chan struct{} { return g.broken }

// Stopping reports whether the engine is closing or has failed.
func (g *Group) Stopping() bool { return g.Closing() || g.Failed() }

// Err returns the first failure, or nil.
func (g *Group) Err() error {
	select {
	case <-g.broken:
		return g.failure
	default:
		return nil
	}
}

// Signal wakes one goroutine. Several calls of Wake may wake it only once.
type Signal chan struct{}

// NewSignal returns a signal that is not raised.
func NewSignal() Signal { return make(Signal, 1) }

// Clear lowers the signal. It never blocks.
func (s Signal) Clear() {
	select {
	case <-s:
	default:
	}
}

// Wake raises the signal. It never blocks.
func (s Signal) Wake() {
	select {
	case s <- struct{}{}:
	default:
	}
}
