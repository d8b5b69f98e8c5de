package sender

import (
	"context"
	"math"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// Overhead is what a publication costs beside its bytes.
const Overhead = 64

// Limits are the bytes per second that senders may publish. 0 is no limit.
type Limits struct {
	Default int64
	Users   map[string]int64 // by name or public key
}

// Of returns the rate of a user, whose name may be empty.
func (l *Limits) Of(user string) int64 {
	if own, ok := l.Users[user]; ok {
		return own
	}
	return l.Default
}

// Limit identifies a bucket. A reload that changes the rate thus leads to a new one.
type Limit struct {
	Account string
	User    string // may be empty
	IP      string // empty if the user is verified
	Rate    int64
}

// Bucket holds a minute's worth of tokens. It never lends any, so a connection that ends leaves no debt.
type Bucket struct {
	tokens *rate.Limiter
	turn   chan struct{} // is full while a connection waits for tokens; the others queue to send

	mu          sync.Mutex
	waiting     int
	since, last time.Time // the start of the throttling, and the end of its latest pause
	client      string    // the first that it has paused
}

func newBucket(perSecond int64) *Bucket {
	return &Bucket{tokens: rate.NewLimiter(rate.Limit(perSecond), int(min(60*perSecond, math.MaxInt32))), turn: make(chan struct{}, 1)}
}

// Take takes n tokens, unless that needs a wait or would overtake a connection that waits.
func (b *Bucket) Take(n int) bool { return len(b.turn) == 0 && b.tokens.AllowN(time.Now(), n) }

// Await waits for the client's turn, and then for n tokens. It returns how many are still owed when ctx ends.
func (b *Bucket) Await(ctx context.Context, client string, n int) (owed int) {
	b.beginPause(client)
	defer b.endPause()
	select {
	case b.turn <- struct{}{}:
		defer func() { <-b.turn }()
	case <-ctx.Done():
		return n
	}
	for n > 0 {
		part := min(n, b.tokens.Burst())
		if b.tokens.WaitN(ctx, part) != nil {
			break
		}
		n -= part
	}
	return n
}

// Waiting returns the number of connections in [Bucket.Await].
func (b *Bucket) Waiting() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.waiting
}

// calmLocked reports whether the throttling is over: no connection has waited for a minute.
func (b *Bucket) calmLocked() bool { return b.waiting == 0 && time.Since(b.last) > time.Minute }

func (b *Bucket) beginPause(client string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.calmLocked() {
		b.since, b.client = time.Now(), client
	}
	b.waiting++
}

func (b *Bucket) endPause() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.waiting--
	b.last = time.Now()
}

// throttling returns how long the present throttling has lasted, and the client with which it began.
func (b *Bucket) throttling() (_ time.Duration, client string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.calmLocked():
		return 0, ""
	case b.waiting > 0:
		return time.Since(b.since), b.client
	}
	return b.last.Sub(b.since), b.client
}
