//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
	"petiole/test/machines/steps"
)

const (
	salePause    = 2 * time.Second // more sales would starve an emulated node
	replyTimeout = 20 * time.Second
)

// connect logs in at the release's Service for clients.
func (r release) connect(ctx context.Context, user, password string) (*nats.Conn, error) {
	var service struct{ Spec struct{ ClusterIP string } }
	if err := request(ctx, http.MethodGet, r.path("services", r.name), "", &service); err != nil {
		return nil, err
	}
	return nats.Connect(service.Spec.ClusterIP, nats.UserInfo(user, password), nats.Timeout(replyTimeout), nats.NoReconnect())
}

// login waits until a login has the result want.
func (r release) login(user, password string, want error) step {
	return steps.Eventually(func(ctx context.Context) error {
		nc, err := r.connect(ctx, user, password)
		nc.Close()
		if !errors.Is(err, want) {
			return fmt.Errorf("log in at %s as %q: got %v, want %v", r.name, user, err, want)
		}
		return nil
	})
}

// asClient calls fn with new connections until it succeeds.
func (r release) asClient(fn func(context.Context, *nats.Conn) error) step {
	return steps.Eventually(func(ctx context.Context) error {
		nc, err := r.connect(ctx, "app", password)
		if err != nil {
			return err
		}
		defer nc.Close()
		ctx, cancel := context.WithTimeout(ctx, 3*replyTimeout)
		defer cancel()
		return fn(ctx, nc)
	})
}

// till publishes sales through a release's Service.
type till struct {
	at     release
	stream string // the hub's stream for these sales
	asker  rig.Asker
}

func newTill(at release) *till {
	return &till{at, "SALES_" + at.name, rig.Asker{Ledger: rig.NewLedger(), Prefix: "pos." + at.name + ".", Rows: &rig.Endless{}}}
}

// run sells until ctx ends. It reconnects after each error.
func (t *till) run(ctx context.Context) {
	for rig.Pause(ctx, salePause) == nil {
		nc, err := t.at.connect(ctx, "app", password)
		t.asker.NC = nc
		t.asker.Publisher++ // an unanswered sale may be stored after those of the next connection
		for err == nil && rig.Pause(ctx, salePause) == nil {
			sale, cancel := context.WithTimeout(ctx, replyTimeout)
			_, err = t.asker.Publish(sale)
			cancel()
		}
		nc.Close()
	}
}

// awaitSales waits for a few further acknowledgements.
func (t *till) awaitSales(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, steps.Patience)
	defer cancel()
	n, _ := t.asker.Ledger.Acknowledged()
	if err := t.asker.Ledger.WaitAcknowledged(ctx, n+2); err != nil {
		return fmt.Errorf("sell at %s: %w", t.at.name, err)
	}
	return nil
}

// audit checks that the hub has each acknowledged sale once, unchanged and in order.
func (t *till) audit(ctx context.Context, hub *nats.Conn) error {
	held, err := rig.ReadStream(ctx, hub, t.stream, 1)
	if err != nil {
		return err
	}
	return steps.Judge(t.asker.Ledger.CheckCopy(t.stream, held))
}

// whileSelling runs steps while all tills sell, and then audits all sales so far.
func (c company) whileSelling(list ...step) step {
	var sales, audits []step
	for _, t := range c.tills {
		sales, audits = append(sales, t.awaitSales), append(audits, c.hub.asClient(t.audit))
	}
	sell := func(ctx context.Context) error {
		var tills sync.WaitGroup
		defer tills.Wait()
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		for _, t := range c.tills {
			tills.Go(func() { t.run(ctx) })
		}
		return steps.Do(ctx, steps.All(sales...), steps.All(list...), steps.All(sales...))
	}
	return steps.All(sell, steps.All(audits...))
}
