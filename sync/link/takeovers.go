package link

import (
	"sync"
	"time"
)

// Two running copies of one store take the link from each other in turns. At two nodes of a cluster they
// take the exports. An export stops that only when both have sent messages. Until then, live messages
// go to the wrong machine.
const (
	// minTurn makes one takeover of several exports count once.
	minTurn = time.Second
	// maxTurn exceeds a whole round of two copies, which each wait for up to 75 s.
	maxTurn = 5 * time.Minute
	// minTakeovers leaves room for an edge's own delayed attempt, which can supersede its connection too.
	minTakeovers = 3
)

// takeovers counts how often in a row another connection with the edge's key has taken its session or an export.
type takeovers struct {
	mu   sync.Mutex
	n    int
	last time.Time
}

func (t *takeovers) note() {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch turn := time.Since(t.last); {
	case turn > maxTurn:
		t.n = 1
	case turn >= minTurn:
		t.n++
	}
	t.last = time.Now()
}

// HasRival reports whether another machine keeps connecting with this edge's device key.
func (e *Edge) HasRival() bool {
	t := &e.takeovers
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.n >= minTakeovers && time.Since(t.last) <= maxTurn
}
