package peering

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// maxPendingInterest is a threshold, in bytes, for the unsent data on the connection that carries
// subscription changes. Below the threshold, changes are sent one by one instead of being merged,
// and a subscribing client waits only briefly.
const maxPendingInterest = 1 << 20

// Feed sends the subscription changes of a [Table] over one connection.
type Feed struct {
	Calls *Calls // makes the remote calls on the same connection
	// Window is the number of subscription changes that the peer may lag behind before subscribing
	// clients have to wait. Without this limit the connection's buffers would take far more
	// changes, and all later frames would wait behind them.
	Window uint64
	// Merge combines changes of the same subscription while the connection is slow. Set it if the
	// goroutines that read routes also change the table, because they cannot wait for the peer. The
	// field Sent then counts more changes than there are frames.
	Merge bool
	Sent  atomic.Uint64 // the number of subscription changes passed to the feed so far

	merged map[Key]change // combined subscription changes that are not queued for sending yet; guarded by the outbox's lock

	mu         sync.Mutex
	applied    uint64        // the number of subscription changes that the peer has confirmed as applied
	confirming chan struct{} // closed when the peer has answered the pending request to confirm its progress; nil if there is none
}

// change holds the old and the new weight of a subscription. The weight is 0 without subscribers
// and otherwise 1, except that for a queue group it is the announced number of members.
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
	f.merged[k] = c
	if c.from == c.to {
		delete(f.merged, k)
	}
}

// appendMerged appends the frames for the combined subscription changes. Removals come last, so
// that no message is missed when one subscription replaces another.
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

// confirm returns nil if the peer lags by at most Window changes behind subscription change number
// n. Otherwise it returns a channel that is closed at the peer's next confirmation. Whenever more
// than half of Window is unconfirmed, it asks the peer to confirm all changes so far.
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
