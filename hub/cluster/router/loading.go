package router

import (
	"context"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/lifecycle"
)

// In operator mode a node loads an account from the resolver when a client logs in. But the node
// also needs an account if it stores the account's streams, or serves requests from the account's
// clients at other nodes. This file loads accounts for those cases.

const (
	// The delay after a failed attempt to load an account doubles between these bounds.
	minLookupPause = time.Second
	maxLookupPause = time.Minute
	// scanPause is the least time between two scans of all streams for accounts that must be
	// loaded.
	scanPause = 250 * time.Millisecond
)

// account returns the account of that name.
func (r *Router) account(name string) *account {
	a, _ := r.accounts.Load(r.o.Broker.Account().Named(name)) // the entry exists, because the broker's Named has called registerAccount
	return a.(*account)
}

// unloaded reports whether this node has not loaded the account yet, although the account resolver
// may know it.
func (a *account) unloaded() bool {
	if a.r.o.Find == nil || a.tenant.Enabled() {
		return false
	}
	known, _ := a.r.o.Broker.Lookup(a.Name())
	return known == nil
}

// load loads the account from the resolver in the background. After a failure it retries for as
// long as the account has streams.
func (a *account) load() {
	if !a.unloaded() || a.loading.Swap(true) {
		return
	}
	a.r.life.Go(func() {
		defer a.loading.Store(false)
		var backoff retry.Backoff
		for {
			wait := backoff.Next(minLookupPause, maxLookupPause)
			a.r.o.Find(a.Name())
			if !a.unloaded() || !retry.Sleep(a.r.life.Context(), wait) || a.r.o.Cluster.State().Usage(a.Name()).Streams == 0 {
				return
			}
		}
	})
}

// awaitEnabled waits until the account is loaded, and fails if it has no JetStream.
func (a *account) awaitEnabled(ctx context.Context) error {
	for began := time.Now(); a.unloaded(); {
		a.load()
		if !pause(ctx) || time.Since(began) >= leaderTimeout {
			return api.ErrClusterNotAvail
		}
	}
	if !a.tenant.Enabled() {
		return api.ErrNotEnabledForAccount
	}
	return nil
}

// loadOwners loads the accounts of this node's streams. A stream accepts no messages until its
// account is loaded.
func (r *Router) loadOwners() {
	ctx, changed := r.life.Context(), lifecycle.NewSignal()
	defer r.o.Cluster.WatchStreams(changed.Wake)()
	for scanned := uint64(0); retry.Sleep(ctx, scanPause); {
		if state, last := r.o.Cluster.State(), ""; state.Index != scanned {
			scanned = state.Index
			for s := range state.All() {
				if s.Account != last && s.On(r.self) != nil {
					last = s.Account
					r.account(last).load()
				}
			}
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}
