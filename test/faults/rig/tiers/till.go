//go:build linux

package tiers

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

const (
	betweenSales = 10 * time.Millisecond
	// answerTime is how long a till waits before it tries the next server.
	answerTime = 500 * time.Millisecond
)

// Origin is what the table must say about a till's sales.
type Origin struct {
	Edge, Prefix string
	// Flat allows a later time than the sale's. A head office before 0.6 has the time at which the site stored it.
	Flat bool
}

// Below returns the origin of a gateway's sales.
func Below(site *rig.Region, gateway string) Origin {
	return Origin{Edge: site.Name + " / " + gateway, Prefix: site.Name + "." + gateway}
}

// receipt is a sale that a server has stored between two times.
type receipt struct {
	Origin
	id          string
	sent, acked time.Time
}

// till repeats each sale with its ID until it is acknowledged.
type till struct {
	urls    []string
	turn    int        // chooses the URL
	nc      *nats.Conn // nil after a failure
	closing atomic.Bool
	ended   chan struct{}
	err     error // set before ended is closed

	mu       sync.Mutex
	receipts []receipt
}

// OpenTill starts a till that knows these servers.
func (c *Company) OpenTill(o Origin, urls ...string) {
	number := len(c.tills)
	t := &till{urls: urls, turn: number, ended: make(chan struct{})}
	ctx, cancel := context.WithCancel(c.Ctx)
	c.tills, c.cleanups = append(c.tills, t), append(c.cleanups, func() { cancel(); <-t.ended })
	go func() {
		defer close(t.ended)
		for n := 0; t.err == nil && !t.closing.Load() && rig.Pause(ctx, betweenSales) == nil; n++ {
			t.err = t.sell(ctx, receipt{Origin: o, id: fmt.Sprintf("%d-%d", number, n), sent: time.Now()})
		}
		t.nc.Close()
	}()
}

// OpenTills starts a till at each node of a shop.
func (c *Company) OpenTills(shop *rig.Region) {
	var urls []string
	for _, n := range shop.Nodes {
		urls = append(urls, n.URL())
	}
	for range urls {
		c.OpenTill(Origin{Edge: shop.Name, Prefix: shop.Name}, urls...)
	}
}

func (t *till) sell(ctx context.Context, r receipt) error {
	err := rig.Retry(ctx, func(context.Context) error {
		err := t.publish(r.id)
		if err != nil {
			t.nc.Close()
			t.nc, t.turn = nil, t.turn+1
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("sale %s of %s: %w", r.id, r.Edge, err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	r.acked = time.Now()
	t.receipts = append(t.receipts, r)
	return nil
}

func (t *till) publish(id string) (err error) {
	if t.nc == nil {
		if t.nc, err = nats.Connect(t.urls[t.turn%len(t.urls)], nats.Timeout(answerTime), nats.NoReconnect()); err != nil {
			return err
		}
	}
	js, err := t.nc.JetStream()
	if err == nil {
		_, err = js.Publish("pos.sale", fmt.Appendf(nil, "%q", id), nats.MsgId(id), nats.AckWait(answerTime), nats.RetryAttempts(0))
	}
	return err
}

func (t *till) sold() []receipt {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.receipts // the till only appends
}

func (c *Company) receipts() (all []receipt) {
	for _, t := range c.tills {
		all = append(all, t.sold()...)
	}
	return all
}

// Sell waits until each open till has made further sales.
func (c *Company) Sell() {
	for i, t := range c.tills {
		goal := len(t.sold()) + 20
		c.Await(func() error {
			if n := len(t.sold()); n < goal && !t.closing.Load() {
				return fmt.Errorf("till %d is stuck after %d sales", i, n)
			}
			return nil
		})
	}
}

// CloseTills lets each till finish its sale.
func (c *Company) CloseTills() {
	for _, t := range c.tills {
		t.closing.Store(true)
		<-t.ended
		c.Must(t.err)
	}
}

// LongestPause returns the longest wait for an acknowledgement that has come after a time.
func (c *Company) LongestPause(after time.Time) (pause time.Duration) {
	for _, r := range c.receipts() {
		if r.acked.After(after) {
			pause = max(pause, r.acked.Sub(r.sent))
		}
	}
	return pause.Round(time.Millisecond)
}
