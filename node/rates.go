package node

import (
	"sync"
	"time"
)

// rates computes the message rates of streams from samples of their last sequences.
type rates struct {
	mu sync.Mutex
	by map[string]growth
}

type growth struct {
	last  uint64
	at    time.Time
	value float64
}

const growthTime = 5 * time.Second // minimum interval over which a rate is measured

// of records a stream's last sequence, and returns its rate in messages per second.
func (r *rates) of(stream string, last uint64, now time.Time) float64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	old, known := r.by[stream]
	passed := now.Sub(old.at)
	if known && passed < growthTime {
		return old.value
	}
	next := growth{last: last, at: now}
	if known && last > old.last {
		next.value = float64(last-old.last) / passed.Seconds()
	}
	if r.by == nil {
		r.by = make(map[string]growth)
	}
	r.by[stream] = next
	return next.value
}
