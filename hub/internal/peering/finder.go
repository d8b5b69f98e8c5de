package peering

import (
	"context"
	"sync"
)

// maxFinds bounds the concurrent lookups of one connection.
const maxFinds = 4

// Finder looks up the accounts that a peer has interest in, each once and in the background.
// They may import what this node's clients publish. It belongs to the reading goroutine.
type Finder struct {
	find  func(account string)
	met   map[string]bool
	slots chan struct{}
	wg    sync.WaitGroup
}

// NewFinder returns a finder. With a nil find it does nothing.
func NewFinder(find func(account string)) *Finder {
	return &Finder{find: find, met: map[string]bool{}, slots: make(chan struct{}, maxFinds)}
}

// Meet starts the lookup of a new account.
func (f *Finder) Meet(ctx context.Context, account string) {
	if f.find == nil || f.met[account] {
		return
	}
	f.met[account] = true
	f.wg.Go(func() {
		select {
		case f.slots <- struct{}{}:
			f.find(account)
			<-f.slots
		case <-ctx.Done():
		}
	})
}

// Wait waits for the lookups under way.
func (f *Finder) Wait() { f.wg.Wait() }
