package imports

import (
	"hash/maphash"
	"sync"
	"time"
)

// ownWriteDelay is how long a current import may take to show a write of its own edge.
const ownWriteDelay = 5 * time.Second

// recentWrites remembers the subjects that an edge's clients have written to, for between one and two
// times ownWriteDelay. The zero value is ready to use.
type recentWrites struct {
	mu           sync.Mutex
	turned       time.Time // when newer was begun
	newer, older map[uint64]bool
}

var subjectSeed = maphash.MakeSeed()

func (r *recentWrites) add(subj []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expire(time.Now())
	r.newer[maphash.Bytes(subjectSeed, subj)] = true
}

// has reports whether subj has had a recent write. If all is set, any subject counts.
func (r *recentWrites) has(subj []byte, all bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expire(time.Now())
	key := maphash.Bytes(subjectSeed, subj)
	return r.newer[key] || r.older[key] || all && len(r.newer)+len(r.older) > 0
}

func (r *recentWrites) expire(now time.Time) {
	switch age := now.Sub(r.turned); {
	case age >= 2*ownWriteDelay:
		r.turned, r.newer, r.older = now, map[uint64]bool{}, nil
	case age >= ownWriteDelay:
		r.turned, r.newer, r.older = r.turned.Add(ownWriteDelay), map[uint64]bool{}, r.newer
	}
}
