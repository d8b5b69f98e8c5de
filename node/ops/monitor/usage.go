package monitor

import (
	"sync"
	"time"
)

// usage measures the resource usage of the process. It samples on demand, and runs nothing in the
// background.
type usage struct {
	mu   sync.Mutex
	at   time.Time
	cpu  time.Duration // CPU time that the process had used at the last sample
	load float64       // percent of one core, between the last two samples
}

// leastSample is the shortest interval over which the CPU load is measured.
const leastSample = time.Second

// sample returns the memory in bytes, and the CPU load since the previous sample in percent of one
// core.
func (u *usage) sample() (mem int64, load float64) {
	mem, cpu := processUsage()
	u.mu.Lock()
	defer u.mu.Unlock()
	now := time.Now()
	if since := now.Sub(u.at); since >= leastSample {
		if !u.at.IsZero() {
			u.load = 100 * float64(cpu-u.cpu) / float64(since)
		}
		u.at, u.cpu = now, cpu
	}
	return mem, u.load
}
