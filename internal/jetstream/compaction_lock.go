package jetstream

import (
	"context"
	"sync"
)

// compactionLock lets one compaction run at a time. One that frees space for a waiting request ends
// the slow one in the background, which holds a file and the room for its copy.
type compactionLock struct {
	held commitLock

	mu      sync.Mutex
	waiting int                // callers of urgent that do not hold the lock yet
	cancel  context.CancelFunc // ends the compaction in the background; nil if there is none
}

// background takes the lock. The returned context ends when urgent is called.
func (l *compactionLock) background(ctx context.Context) (_ context.Context, unlock func()) {
	l.held.Lock()
	ctx, cancel := context.WithCancel(ctx)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cancel = cancel
	if l.waiting > 0 {
		cancel()
	}
	return ctx, func() {
		l.mu.Lock()
		l.cancel = nil
		l.mu.Unlock()
		cancel()
		l.held.Unlock()
	}
}

// urgent ends a compaction in the background, and takes the lock.
func (l *compactionLock) urgent() (unlock func()) {
	l.mu.Lock()
	l.waiting++
	if l.cancel != nil {
		l.cancel()
	}
	l.mu.Unlock()
	l.held.Lock()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waiting--
	return l.held.Unlock
}

// interrupt returns when the running compaction has ended, and has freed the room of its second file.
func (l *compactionLock) interrupt() { l.urgent()() }
