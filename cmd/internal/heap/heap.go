// Package heap lets a small heap grow while the program is busy.
//
// Go collects when the heap has doubled. A program with 4 MiB of live data then collects hundreds of times a
// second, returns its pages to the system, and faults them in again. That took a third of the time for reading
// large messages. An idle program keeps Go's rule, and so its memory.
package heap

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"

	"petiole/internal/base/ram"
)

const (
	// leastRoom is what Go lets a small heap grow by, in bytes. More than mostRoom gains nothing.
	leastRoom = 4 << 20
	mostRoom  = 32 << 20
	// Collections within hurried of each other double the room, and none such for calm ends it.
	hurried = 100 * time.Millisecond
	calm    = 3 * time.Second
	// usual is Go's own GOGC.
	usual = 100
)

// Relax applies that to the process, unless the user has set GOGC. The room takes at most a sixteenth of the
// memory that the process may use.
func Relax() {
	if most := min(ram.Limit()/16, mostRoom); most > leastRoom && os.Getenv("GOGC") == "" {
		(&collector{room: room{most: most}}).watch()
	}
}

// room decides by how many bytes the heap may grow between two collections.
type room struct {
	most  int64
	bytes int64     // 0: Go's rule
	last  time.Time // the latest collection
}

// collected takes the time of a collection, and reports whether that has come in a hurry. A larger room
// lengthens the pauses, so it counts longer ones.
func (r *room) collected(now time.Time) (hurry bool) {
	hurry = now.Sub(r.last) < hurried*time.Duration(max(r.bytes/(4*leastRoom), 1))
	if r.last = now; hurry {
		r.bytes = min(2*max(r.bytes, leastRoom), r.most)
	}
	return hurry
}

// percent returns the GOGC for that room. Go scales its least heap with GOGC too.
func (r *room) percent(live int64) int { return int(max(usual*r.bytes/max(live, leastRoom), usual)) }

// collector applies a room to Go's collector.
type collector struct {
	mu   sync.Mutex
	room room
	rest *time.Timer
}

// watch has the next collection call collected.
func (c *collector) watch() { runtime.AddCleanup(new(*byte), (*collector).collected, c) }

func (c *collector) collected() {
	defer c.watch()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.room.collected(time.Now()) {
		if c.rest == nil {
			c.rest = time.AfterFunc(calm, c.end)
		}
		c.rest.Reset(calm)
	}
	if c.room.bytes > 0 {
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(live)
		debug.SetGCPercent(c.room.percent(int64(live[0].Value.Uint64())))
	}
}

func (c *collector) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.room.bytes = 0
	debug.SetGCPercent(usual)
}
