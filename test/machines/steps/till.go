//go:build linux

// Package steps has the parts of a test on a slow machine: a till that remembers each acknowledged
// sale, a hub that must get them all, and patient waits.
package steps

import (
	"context"
	"sync"

	"petiole/test/faults/rig"
)

// Stream stores the sales, which have these Subjects.
const (
	Stream   = "SALES"
	Subjects = "pos.>"
)

// Till publishes sales, with several in flight.
type Till struct {
	load  rig.Load
	store rig.Site
}

// NewTill returns a till that sells at one address. Its sales must reach the [Stream] at another.
func NewTill(sellsAt, storedAt string) *Till {
	return &Till{
		load:  rig.Load{URL: "nats://" + sellsAt, Prefix: "pos.", Window: 16, Ledger: rig.NewLedger(), Rows: &rig.Endless{Diluted: true}},
		store: rig.Site{HubAddr: storedAt},
	}
}

// SellUntil sells at full speed. After n acknowledgements it calls event, and stops when that returns.
// It reconnects as needed.
func (t *Till) SellUntil(ctx context.Context, n int, event Action) error {
	before, _ := t.load.Ledger.Acknowledged()
	var selling sync.WaitGroup
	defer selling.Wait()
	ctx, stop := context.WithTimeout(ctx, Patience)
	defer stop()
	selling.Go(func() { _ = Await(ctx, t.load.Run) }) // the ledger shows a failure
	if err := t.load.Ledger.WaitAcknowledged(ctx, before+n); err != nil {
		return err
	}
	return event(ctx)
}

// Sell returns after a hundred further sales.
func (t *Till) Sell(ctx context.Context) error {
	return t.SellUntil(ctx, 100, func(context.Context) error { return nil })
}

// Audit waits until the stream has each acknowledged sale once, unchanged and in order. It sells first,
// because any repeat of an earlier sale would arrive before those.
func (t *Till) Audit(ctx context.Context) error {
	if err := t.Sell(ctx); err != nil {
		return err
	}
	return Await(ctx, func(ctx context.Context) error {
		held, err := t.store.ReadHub(ctx, Stream, 1)
		if err != nil {
			return err
		}
		return Judge(t.load.Ledger.CheckCopy("sales at "+t.load.URL, held))
	})
}
