package peering

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// maxPendingInterest is the backlog of a feed's connection, in bytes, up to which a client waits
// only briefly for a peer.
const maxPendingInterest = 1 << 20

// Feed is a connection that follows a [Table].
type Feed struct {
	Calls *Calls // of the connection
	// Window is the number of changes that the peer may have yet to apply before clients wait.
	// The buffers of a connection hold far more, and all that follows would wait for them.
	Window uint64
	Sent   atomic.Uint64 // interest frames queued so far

	mu         sync.Mutex
	applied    uint64        // by the peer, at least
	confirming chan struct{} // closed when the barrier under way has ended; nil without one
}

func (f *Feed) send(k Key, weight int) {
	f.Calls.out.Add(func(dst []byte) []byte { return appendInterest(dst, k, weight) })
	f.Sent.Add(1)
}

// await waits until the changes so far are within the window.
func (f *Feed) await(done <-chan struct{}) {
	sent := f.Sent.Load()
	for confirmed := f.confirm(sent); confirmed != nil; confirmed = f.confirm(sent) {
		select {
		case <-confirmed:
		case <-time.After(hiccup / 2):
			if f.Calls.out.Pending() <= maxPendingInterest {
				return
			}
		case <-done:
			return
		}
	}
}

// confirm asks the peer for its progress when half of the window is used. It returns nil if the
// first n changes are within the window, and otherwise a channel that closes with the answer.
func (f *Feed) confirm(n uint64) <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	if n > f.applied+f.Window/2 && f.confirming == nil {
		sent := f.Sent.Load()
		f.confirming = make(chan struct{})
		go func() {
			_ = f.Calls.Barrier(context.Background()) // it ends with the connection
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
