package lifecycle

import "sync"

// Lock is a mutex that may be held during a wait for the disk or the network. Simulated time passes
// while a goroutine waits for it, which is not so with a [sync.Mutex]. The zero value is unlocked.
type Lock struct {
	mu   sync.Mutex
	free sync.Cond
	held bool
}

// Lock waits until l is unlocked, and locks it.
func (l *Lock) Lock() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.free.L == nil {
		l.free.L = &l.mu
	}
	for l.held {
		l.free.Wait()
	}
	l.held = true
}

// Unlock unlocks l.
func (l *Lock) Unlock() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held = false
	l.free.Signal()
}
