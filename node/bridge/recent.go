package bridge

import "time"

const (
	// rememberFor is the least time for which a bridge knows a command with an ID.
	rememberFor = time.Hour
	// maxRecent is the number of commands at which that time ends early.
	maxRecent = 50_000
)

// recent has the hashes of the latest commands with an ID. It reads no clock, and the zero value is ready.
type recent struct {
	newer, older map[uint64]bool
	turned       time.Time
}

func (r *recent) has(now time.Time, hash uint64) bool {
	r.turn(now)
	return r.newer[hash] || r.older[hash]
}

func (r *recent) add(now time.Time, hash uint64) {
	r.turn(now)
	r.newer[hash] = true
}

func (r *recent) turn(now time.Time) {
	age := now.Sub(r.turned)
	if age < rememberFor && len(r.newer) < maxRecent {
		return
	}
	r.older, r.newer, r.turned = r.newer, map[uint64]bool{}, now
	if age >= 2*rememberFor {
		r.older = nil
	}
}
