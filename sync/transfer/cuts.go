package transfer

import (
	"context"
	"errors"
	"time"

	"petiole/internal/base/retry"
)

// A message starts again on each connection. If connections are too brief for it, it would use the line
// and the budget without end. So the export names the problem, and tries less often.

const (
	minCutBytes = 32 << 10 // an attempt that has sent less does not count
	maxCuts     = 3        // attempts in a row before the first pause
	maxGrowth   = 16       // the longest pause, as a multiple of the first
)

var errCut = errors.New("connections keep ending before its next message has crossed, so it tries less often; " +
	"raise the link's rate, or the time for which a proxy or firewall keeps a connection")

// cuts counts the attempts in a row that have ended with their connection, in a large message.
type cuts struct {
	count   int
	backoff retry.Backoff
	until   time.Time // the end of the pause
}

// note records the end of an attempt. pause is the shortest pause.
func (c *cuts) note(progress, cut bool, pause time.Duration) {
	switch {
	case progress:
		*c = cuts{}
	case cut:
		c.count++
		if c.count >= maxCuts {
			c.until = time.Now().Add(c.backoff.Next(pause, maxGrowth*pause))
		}
	}
}

// pauseAfterCuts waits until the export may try again, or ctx ends.
func (x *exporter) pauseAfterCuts(ctx context.Context) {
	x.mu.Lock()
	pause := time.Until(x.cuts.until)
	x.mu.Unlock()
	if pause > 0 {
		x.fail(errCut)
		x.backOff(ctx, pause, nil)
	}
}
