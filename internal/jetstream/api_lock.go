package jetstream

import "sync"

// commitLock is a mutex that may be held while waiting for a commit. Unlike a sync.Mutex, it lets
// the fake clock of testing/synctest advance while a goroutine waits for it. The zero value is
// unlocked.
type commitLock struct {
	once sync.Once
	held chan struct{}
}

func (l *commitLock) Lock() {
	l.once.Do(func() { l.held = make(chan struct{}, 1) })
	l.held <- struct{}{}
}

func (l *commitLock) Unlock() { <-l.held }
