package peering

import (
	"context"
	"sync"
	"time"
)

// maxFinds bounds the concurrent lookups of one connection.
const maxFinds = 4

// FindAgain is the least time between two lookups of one account. Lookups repeat because a resolver
// may have failed.
const FindAgain = 10 * time.Second

// Finder loads the accounts that a peer has interest in, in the background. Those accounts may
// import subjects that this node's clients publish. A Finder belongs to the reading goroutine.
type Finder struct {
	find  func(account string)
	last  map[string]time.Time // the time of the last lookup, by account
	slots chan struct{}
	wg    sync.WaitGroup
}

// NewFinder returns a finder. With a nil find it does nothing.
func NewFinder(find func(account string)) *Finder {
	return &Finder{find: find, last: map[string]time.Time{}, slots: make(chan struct{}, maxFinds)}
}

// Lookup starts the lookup of an account, unless there was one within FindAgain.
func (f *Finder) Lookup(ctx context.Context, account string) {
	if f.find == nil || time.Since(f.last[account]) < FindAgain {
		return
	}
	f.last[account] = time.Now()
	f.wg.Go(func() {
		select {
		case f.slots <- struct{}{}:
			f.find(account)
			<-f.slots
		case <-ctx.Done():
		}
	})
}

// Wait waits for the running lookups.
func (f *Finder) Wait() { f.wg.Wait() }
