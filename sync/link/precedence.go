package link

import (
	"slices"
	"sync"
	"time"
)

// A hub that falls behind answers late. An edge that then dialed each node by each transport would cost it
// several handshakes, and the nodes would fall so far behind that they miss each other's heartbeats. So the first
// URL that answers has precedence for a while: the edge begins no round, and gives up its attempts to other URLs.
// That lasts as long as the edge's turn. In a small fleet, a node that answers and then stalls therefore costs no time.

// precedence records which URL has it. The zero value gives it to none.
type precedence struct {
	mu     sync.Mutex
	length time.Duration
	holder *target
	until  time.Time
	had    []*target // all holders since the reset
}

// reset ends the current precedence, and sets the length of later ones.
func (p *precedence) reset(length time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.length, p.holder, p.until, p.had = length, nil, time.Time{}, nil
}

// claim is called when t answers an attempt. It reports false if another URL has precedence.
// Each URL gets it only once, or those that keep answering and failing could lock the others out.
func (p *precedence) claim(t *target) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if now.Before(p.until) {
		return p.holder == t
	}
	if !slices.Contains(p.had, t) {
		p.holder, p.until = t, now.Add(p.length)
		p.had = append(p.had, t)
	}
	return true
}

// release is called when an answered attempt to t ends.
func (p *precedence) release(t *target) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.holder == t {
		p.until = time.Time{}
	}
}

// left returns for how much longer a URL has precedence. The result is not positive if none has.
func (p *precedence) left() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Until(p.until)
}
