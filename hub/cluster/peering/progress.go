package peering

import (
	"sync"
	"time"
)

const (
	// progressEvery is the least time between two reports that tell the sender that its messages
	// are being read.
	progressEvery = pauseThreshold / 2
	// minProgress is how many bytes must have been read before progress is reported to the sender.
	// So heartbeats alone rarely cause a report.
	minProgress = 1 << 10
)

// The write deadline is divided by these numbers to get two intervals. First, a blocked queue
// reports to its sender three times per deadline, so that the sender drops nothing. Second, a queue
// stops waiting for another queue that has not reported for a tenth of the deadline. The second
// interval is the shorter one, so queues that wait for each other do not deadlock.
const (
	heldDivisor  = 3
	yieldDivisor = 10
)

// progress reports to a [Sender] that its messages are being read. The sender cannot see that from
// its writes: a socket accepts more data only when much of its buffer is free.
type progress struct {
	to       *Outbox // where the reports are sent; nil if the sender does not support them
	bytes    int     // bytes read since the last report
	reported time.Time
}

// read counts n bytes that were read from the connection. It reports progress to the sender, at
// most once per progressEvery.
func (p *progress) read(n int) {
	p.bytes += n
	if p.to != nil && p.bytes >= minProgress && time.Since(p.reported) >= progressEvery {
		p.bytes, p.reported = 0, time.Now()
		p.to.Send(TypeProgress, nil)
	}
}

// repeat calls fn at each interval until stop is called.
func repeat(interval time.Duration, fn func()) (stop func()) {
	ticker, done := time.NewTicker(interval), make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case <-ticker.C:
				fn()
			case <-done:
				return
			}
		}
	})
	return func() {
		close(done)
		wg.Wait()
	}
}
