package link

import (
	"sync"
	"time"
)

// Two running copies of one store take the link from each other in turns. An export notices that only
// when both have sent messages. Until then each copy misses the live messages of the other's turns.
const (
	// maxTurn exceeds a whole round of two copies, which each wait for up to 75 s.
	maxTurn = 5 * time.Minute
	// minTakeovers leaves room for an edge's own delayed attempt, which can supersede its connection too.
	minTakeovers = 3
)

// takeovers counts how often in a row another connection with the edge's key has ended its session.
type takeovers struct {
	mu   sync.Mutex
	n    int
	last time.Time
}

func (t *takeovers) note(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if now.Sub(t.last) > maxTurn {
		t.n = 0
	}
	t.n, t.last = t.n+1, now
}

// HasRival reports whether another machine keeps connecting with this edge's device key.
func (e *Edge) HasRival() bool {
	t := &e.takeovers
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.n >= minTakeovers && time.Since(t.last) <= maxTurn
}
