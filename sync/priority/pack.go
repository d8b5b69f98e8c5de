package priority

import (
	"cmp"
	"time"

	"petiole/sync/frame"
)

const (
	// fastLine is the speed from which zstd costs more time than it saves, in bytes per second.
	fastLine = 6 << 20
	// A lane's lag stays within these bounds, so that it soon follows a change of the line. A stall
	// shorter than the lower one changes nothing on a fast line.
	minLag = -200 * time.Millisecond
	maxLag = time.Second
	// startTrips is about how many round trips a new connection needs to reach that speed.
	startTrips = 10
	// sameSite is the round trip below which no slow line lies between the two ends. If writes are slow
	// there, a processor is busy, and zstd would add to its work.
	sameSite = time.Millisecond
)

// MaxHistories is how many lanes of one end keep a history at a time. The others compress each batch
// alone.
const MaxHistories = 4

// lag is how much longer a lane's writes have taken than they would on a fast line. While it is
// positive, the line is scarcer than the processor. If compression is what holds the lane back, its
// writes do not wait, and the lag falls.
type lag time.Duration

func newLag(rtt time.Duration) lag { return lag(minLag).after(0, startTrips*rtt) }

// after returns the lag after a write of n bytes.
func (l lag) after(n int, took time.Duration) lag {
	return lag(min(max(time.Duration(l)+took-time.Duration(n)*time.Second/fastLine, minLag), maxLag))
}

// Packer compresses a lane's batches with zstd while bytes are scarce. All that is written to the lane
// after the first batch must pass Pack. Only the lane's writer may use it.
type Packer struct {
	// Frugal says that bytes are scarce on any line.
	Frugal bool

	lane   *Lane
	layout *frame.Layout // nil if the peer has no zstd
	packer frame.Packer
}

// NewPacker returns a packer for the lane. It changes nothing unless the peer has agreed to zstd.
func NewPacker(l *Lane, layout *frame.Layout, agreed bool) *Packer {
	if !agreed {
		layout = nil
	}
	return &Packer{lane: l, layout: layout}
}

// Pack returns the frames to write in place of the given ones. more reports whether another batch is
// sure to follow. Only then is the history kept, so an idle lane has none.
func (p *Packer) Pack(frames []byte, more func(batch []byte) bool) []byte {
	if p.layout == nil || !p.Frugal && !p.lane.scarce() {
		p.packer.Reset()
		return frames
	}
	return p.packer.Repack(frames, p.layout, func(batch []byte) bool { return more(batch) && p.lane.claimHistory() })
}

// Unsettled reports whether the lane's history has ended, and still counts toward [MaxHistories].
func (p *Packer) Unsettled() bool { return p.lane.history && !p.packer.Holds() } // only the writer changes both

// Settle lets another lane keep a history, if this one's has ended.
func (p *Packer) Settle() {
	if p.Unsettled() {
		p.lane.releaseHistory()
	}
}

// Pause ends the history at both ends, because the next batch may have to wait for weeks. Its frame
// passes a used-up budget. The caller must not write a batch that it has packed before.
func (p *Packer) Pause() {
	p.packer.Reset()
	if p.lane.releaseHistory() {
		_, _ = p.lane.write(frame.Forget) // a lane that has failed has no history either
	}
}

// scarce reports whether the line, the rate or the monthly budget is scarcer than the processor.
func (l *Lane) scarce() bool {
	c := l.c
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.limits.Allowance > 0 || c.limits.Rate > 0 && c.limits.Rate < fastLine {
		return true
	}
	return l.lag > 0 && c.minRTT() >= sameSite
}

// minRTT returns the best estimate of the round trip without queues. The caller holds mu.
func (c *Conn) minRTT() time.Duration {
	s := c.Stats()
	return cmp.Or(s.MinRTT, c.scheduler.size.minRTT, s.RTT)
}

// claimHistory reports whether the lane may keep a history.
func (l *Lane) claimHistory() bool {
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	if !l.history {
		others := 0
		for _, other := range l.c.gate.lanes {
			if other.history {
				others++
			}
		}
		l.history = others < MaxHistories
	}
	return l.history
}

func (l *Lane) releaseHistory() (had bool) {
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	had, l.history = l.history, false
	return had
}
