//go:build linux

package rig

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// Crew is a set of publishers that work at the same time.
type Crew struct {
	Loads []*Load
}

// Go starts every publisher. The returned function stops them and returns their errors. It ignores
// lost connections, which a rig that kills servers expects.
func (c *Crew) Go(ctx context.Context) (stop func() error) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	errs := make([]error, len(c.Loads))
	for i, l := range c.Loads {
		wg.Go(func() {
			if err := l.Run(ctx); !errors.Is(err, ErrConnection) {
				errs[i] = err
			}
		})
	}
	return func() error {
		cancel()
		wg.Wait()
		return errors.Join(errs...)
	}
}

// Through runs every publisher until it has published all its messages, reconnecting as needed. It
// returns when all are done or ctx ends.
func (c *Crew) Through(ctx context.Context) error {
	var wg sync.WaitGroup
	errs := make([]error, len(c.Loads))
	for i, l := range c.Loads {
		wg.Go(func() {
			for {
				errs[i] = l.Run(ctx)
				if !errors.Is(errs[i], ErrConnection) {
					return
				}
				select {
				case <-ctx.Done():
					return
				case <-time.After(20 * time.Millisecond):
				}
			}
		})
	}
	wg.Wait()
	return errors.Join(append(errs, ctx.Err())...)
}

// Gate limits the total number of publishes: a publisher that would exceed the limit waits. The
// zero value lets none pass.
type Gate struct {
	mu          sync.Mutex
	used, limit int
	raised      chan struct{}
}

// Open sets the total number of publishes that may pass.
func (g *Gate) Open(limit int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.limit = limit
	if g.raised != nil {
		close(g.raised)
		g.raised = nil
	}
}

// Close blocks all publishers until the next Open.
func (g *Gate) Close() { g.Open(0) }

// Pass waits until one more publish may pass, or until ctx ends.
func (g *Gate) Pass(ctx context.Context) error {
	for {
		g.mu.Lock()
		if g.used < g.limit {
			g.used++
			g.mu.Unlock()
			return nil
		}
		if g.raised == nil {
			g.raised = make(chan struct{})
		}
		raised := g.raised
		g.mu.Unlock()
		select {
		case <-raised:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Copy holds the messages that a rig has read from one stream so far. [Copy.Update] adds the new
// ones.
type Copy struct {
	Held []Held
}

// Update appends the stream's new messages to the copy. It rereads the whole stream if afresh is
// set or the stream is shorter than the copy. A missing stream counts as empty.
func (c *Copy) Update(ctx context.Context, url, stream string, afresh bool) error {
	return on(url, func(nc *nats.Conn) error {
		msgs, last, err := StreamLast(ctx, nc, stream)
		if err != nil {
			return err
		}
		from := uint64(1)
		if n := len(c.Held); n > 0 && !afresh && last >= c.Held[n-1].Seq && msgs >= uint64(n) {
			from = c.Held[n-1].Seq + 1
		} else {
			c.Held = nil
		}
		more, err := ReadStream(ctx, nc, stream, from)
		if errors.Is(err, jetstream.ErrStreamNotFound) {
			err = nil
		}
		if err != nil {
			return fmt.Errorf("%w (have %d messages)", err, len(c.Held)+len(more))
		}
		c.Held = slices.Concat(c.Held, more)
		return nil
	})
}
