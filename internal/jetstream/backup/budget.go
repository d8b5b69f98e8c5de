package backup

import (
	"fmt"
	"sync"
	"sync/atomic"
)

// Budget is the 512 MiB of memory that all restores of a server share. Each part has one holder at a time:
//
//	120 MiB  5 MiB for each of MaxRestores: two chunks, the decompressor, a small message and ownIndex
//	 32 MiB  larger or further chunks; see package chunked
//	 40 MiB  the short turn: the copies of one medium message
//	320 MiB  the long turn: the copies of one large message, or of one consumer's state
//
// A restore gets a turn only for input that it has received; see [natsformat.Room].
type Budget struct {
	// These semaphores have an element for each holder.
	Running, Short, Long chan struct{}
	Queued               atomic.Int64 // bytes of chunks that clients have sent ahead

	mu      sync.Mutex
	scratch map[string]int64 // bytes of files, by account
}

// MaxRestores limits the restores that clients run on a server at the same time.
const MaxRestores = 24

var errRestores = fmt.Errorf("the server already runs %d restores: wait for one to end", MaxRestores)

func newBudget() *Budget {
	return &Budget{Running: make(chan struct{}, MaxRestores), Short: make(chan struct{}, 1), Long: make(chan struct{}, 1), scratch: map[string]int64{}}
}

// Admit returns nil if another restore may begin. The caller must then call Leave.
func (b *Budget) Admit() error {
	select {
	case b.Running <- struct{}{}:
		return nil
	default:
		return errRestores
	}
}

// Leave ends what Admit has begun.
func (b *Budget) Leave() { <-b.Running }

// addScratch counts n more bytes in the files of an account's restores, and returns their sum.
func (b *Budget) addScratch(account string, n int64) int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	sum := b.scratch[account] + n
	b.scratch[account] = sum
	if sum == 0 {
		delete(b.scratch, account)
	}
	return sum
}
