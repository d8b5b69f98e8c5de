package peering

import (
	"sync"
	"time"
)

const (
	// progressEvery is the time between two reports of progress.
	progressEvery = pauseThreshold / 2
	// minProgress is the least input that is reported, in bytes. Beats alone rarely cause a report.
	minProgress = 1 << 10
)

// Parts of the write deadline. A queue that is held back reports at each third, so that its
// sender drops nothing. A queue stops waiting for another that has not reported for a tenth. That is
// shorter, so queues that wait for each other go on.
const (
	heldDivisor  = 3
	yieldDivisor = 10
)

// progress tells a [Sender] that its messages are taken. The sender's writes do not show that: a
// socket accepts more only when much of its buffer is free.
type progress struct {
	to       *Outbox // nil: the sender takes no reports
	bytes    int     // read since the last report
	reported time.Time
}

// read counts input, and reports it now and then.
func (p *progress) read(n int) {
	if p.bytes += n; p.to != nil && p.bytes >= minProgress && time.Since(p.reported) >= progressEvery {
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
