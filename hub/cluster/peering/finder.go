package peering

import (
	"context"
	"sync"
	"time"
)

// maxFinds limits how many accounts are being loaded at the same time for one connection.
const maxFinds = 4

// FindAgain is the least time between two attempts to load the same account. Attempts are repeated
// because the account resolver may have failed.
const FindAgain = 10 * time.Second

// Finder loads, in the background, the accounts in which a peer has subscriptions. This node needs
// those accounts because they may import subjects that its own clients publish. Only the goroutine
// that reads the connection may use a Finder.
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

// Lookup starts to load an account in the background, unless that was already tried within
// FindAgain.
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
