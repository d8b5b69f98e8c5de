package peering

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// maxPendingInterest is a threshold for the unsent bytes of the connection that carries
// subscription changes. Below it, changes are not merged and a subscribing client waits only
// briefly.
const maxPendingInterest = 1 << 20

// Feed sends the subscription changes of a [Table] over one connection.
type Feed struct {
	Calls *Calls // the connection's calls
	// Window is the number of changes that the peer may lag behind before clients wait. The
	// connection's buffers hold far more, and all later frames would wait behind them.
	Window uint64
	// Merge coalesces changes of the same key while the connection is slow. Set it if the
	// goroutines that read routes change the table too, because they cannot wait for the peer. Sent
	// then counts more changes than there are frames.
	Merge bool
	Sent  atomic.Uint64 // the number of subscription changes passed to the feed so far

	merged map[Key]change // coalesced changes that are not queued yet; guarded by the outbox's lock

	mu         sync.Mutex
	applied    uint64        // the number of changes that the peer has confirmed
	confirming chan struct{} // closed when the peer has answered the pending request to confirm its progress; nil if there is none
}

// change is a change of a key's weight: 0 or 1, or for a queue group the announced number of members.
type change struct{ from, to int }

func (f *Feed) send(k Key, c change) {
	if out := f.Calls.out; f.Merge && out.Pending() > maxPendingInterest {
		out.postpone(func() { f.merge(k, c) }, f.appendMerged)
	} else {
		out.Add(func(dst []byte) []byte { return appendInterest(dst, k, c.to) })
	}
	f.Sent.Add(1)
}

func (f *Feed) merge(k Key, c change) {
	if earlier, ok := f.merged[k]; ok {
		c.from = earlier.from
	} else if f.merged == nil {
		f.merged = map[Key]change{}
	}
	if f.merged[k] = c; c.from == c.to {
		delete(f.merged, k)
	}
}

// appendMerged appends the removals last, so that a subscription that replaces another leaves no gap.
func (f *Feed) appendMerged(dst []byte) []byte {
	for _, removals := range [...]bool{false, true} {
		for k, c := range f.merged {
			if (c.to == 0) == removals {
				dst = appendInterest(dst, k, c.to)
			}
		}
	}
	f.merged = nil
	return dst
}

// await waits until the peer lags by no more than Window subscription changes.
func (f *Feed) await(done <-chan struct{}) {
	sent := f.Sent.Load()
	for confirmed := f.confirm(sent); confirmed != nil; confirmed = f.confirm(sent) {
		select {
		case <-confirmed:
		case <-time.After(pauseThreshold / 2):
			if f.Calls.out.Pending() <= maxPendingInterest {
				return
			}
		case <-done:
			return
		}
	}
}

// confirm asks the peer to confirm all subscription changes so far, once more than half of Window
// is unconfirmed. It returns nil if the peer is within Window of change number n. Otherwise it
// returns a channel that is closed when the peer responds.
func (f *Feed) confirm(n uint64) <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	if n > f.applied+f.Window/2 && f.confirming == nil {
		sent := f.Sent.Load()
		f.confirming = make(chan struct{})
		go func() {
			_ = f.Calls.Barrier(context.Background()) // returns when the connection ends, at the latest
			f.mu.Lock()
			defer f.mu.Unlock()
			close(f.confirming)
			f.applied, f.confirming = sent, nil
		}()
	}
	if n <= f.applied+f.Window {
		return nil
	}
	return f.confirming
}
