package priority

import (
	"slices"
	"sync"
	"time"

	"petiole/sync/frame"
	"petiole/sync/transport"
)

// reportEvery is the shortest time between two reports.
const reportEvery = 5 * time.Millisecond

// reporter tells the peer how far this end has read the peer's lanes. A report is due when step
// bytes are new, so small messages cause few reports, and an idle link none.
type reporter struct {
	flush func() // makes the session call appendDue soon
	epoch time.Time

	mu       sync.Mutex
	on       bool
	open     []*receiveLane
	changed  []*receiveLane // the lanes of the next report
	total    uint64         // bytes read from all lanes
	news     int            // bytes read since the last report
	lastRead time.Time
	reported time.Time
	due      bool // the next write to the control lane takes a report
	delayed  bool // a timer will set due
}

// receiveLane counts the bytes that are read from a lane.
type receiveLane struct {
	transport.ReceiveLane
	r *reporter

	read   uint64 // guarded by reporter.mu, as is listed
	listed bool   // the lane is in reporter.changed
}

func (l *receiveLane) Read(p []byte) (int, error) {
	n, err := l.ReceiveLane.Read(p)
	if n > 0 {
		l.r.count(l, n, false)
	}
	return n, err
}

// Cancel also frees the lane's share of the peer's window.
func (l *receiveLane) Cancel() {
	l.ReceiveLane.Cancel()
	l.r.count(l, step, true)
}

// add begins to count the bytes of a lane.
func (r *reporter) add(inner transport.ReceiveLane) *receiveLane {
	l := &receiveLane{ReceiveLane: inner, r: r}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.open = append(r.open, l)
	return l
}

// offset returns how far an open lane has been read, and 0 for any other.
func (r *reporter) offset(id uint64) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if i := slices.IndexFunc(r.open, func(l *receiveLane) bool { return l.ID() == id }); i >= 0 {
		return r.open[i].read
	}
	return 0
}

// BytesRead returns how many bytes this end has read from the peer's lanes.
func (c *Conn) BytesRead() uint64 {
	c.reporter.mu.Lock()
	defer c.reporter.mu.Unlock()
	return c.reporter.total
}

// LastRead returns when this end last read from any of the peer's lanes.
func (c *Conn) LastRead() time.Time {
	c.reporter.mu.Lock()
	defer c.reporter.mu.Unlock()
	return c.reporter.lastRead
}

// enable starts the reports. The first one covers earlier reads: the peer's window has counted
// those bytes if they have overtaken the frame that turned it on.
func (r *reporter) enable() {
	r.mu.Lock()
	owed := !r.on && r.news >= step
	r.on, r.due = true, r.due || owed
	r.mu.Unlock()
	if owed {
		go r.flush() // the caller may be writing to the control lane
	}
}

// count records that n bytes of a lane were read, or that the lane has ended.
func (r *reporter) count(l *receiveLane, n int, ended bool) {
	r.mu.Lock()
	open := l.read != frame.LaneEnded
	if ended {
		l.read = frame.LaneEnded
		r.open = slices.DeleteFunc(r.open, func(o *receiveLane) bool { return o == l })
	} else if open {
		l.read, r.total = l.read+uint64(n), r.total+uint64(n)
	}
	send := open && r.note(l, n)
	r.mu.Unlock()
	if send {
		r.flush()
	}
}

// note adds a lane to the next report, and reports whether that has become due. The caller holds mu.
func (r *reporter) note(l *receiveLane, n int) bool {
	if !l.listed {
		if !r.on && len(r.changed) >= transport.MaxLanes { // the list would grow for as long as no report is sent
			r.changed = slices.DeleteFunc(r.changed, func(l *receiveLane) bool { return l.read == frame.LaneEnded })
		}
		l.listed, r.changed = true, append(r.changed, l)
	}
	r.news, r.lastRead = r.news+n, time.Now()
	if !r.on {
		r.news = min(r.news, step)
		return false
	}
	if r.news < step || r.due || r.delayed {
		return false
	}
	wait := reportEvery - r.lastRead.Sub(r.reported)
	r.due = wait <= 0
	// No further read may come to send this report, because the writer may be waiting for it.
	r.delayed = !r.due
	if r.delayed {
		time.AfterFunc(wait, r.onTimer)
	}
	return r.due
}

func (r *reporter) onTimer() {
	r.mu.Lock()
	r.due, r.delayed = true, false
	r.mu.Unlock()
	r.flush()
}

// appendDue appends the report, if one is due.
func (r *reporter) appendDue(dst []byte) []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.due {
		return dst
	}
	report := frame.Seen{At: r.lastRead.Sub(r.epoch)}
	for _, l := range r.changed {
		l.listed, report.Lanes = false, append(report.Lanes, frame.LaneRead{ID: l.ID(), Read: l.read})
	}
	r.changed, r.news, r.due, r.reported = nil, 0, false, time.Now()
	return report.Append(dst)
}
