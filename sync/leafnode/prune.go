package leafnode

import (
	"math"
	"strings"
	"time"

	"petiole/internal/base/retry"
)

// This file withdraws the interest in acknowledgements that no consumer waits for. Each short-lived
// reader would otherwise leave a subscription at the peer. The next delivery announces it again.

const (
	// pruneAfter is the least number of new expectations after which all are examined.
	pruneAfter = 32
	// prunePause lets the consumers record their deliveries before they are listed.
	prunePause = 250 * time.Millisecond
	// flowIdle is how long an answer to flow control is expected. A later heartbeat asks for it again.
	flowIdle = time.Minute
	// foreignIdle is how long acknowledgements are expected if their consumer cannot be listed.
	foreignIdle = 24 * time.Hour
)

// pruneAcks prunes the expectations whenever they have grown, until the connection ends.
func (c *conn) pruneAcks() {
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.replies.acks.grown:
		}
		began := time.Now()
		if !retry.Sleep(c.ctx, prunePause) {
			return
		}
		c.prune(began)
	}
}

// prune withdraws the needless expectations among those that were last used by the given time.
func (c *conn) prune(by time.Time) {
	o, a := c.s.options(), &c.replies.acks
	waiting := map[string]bool{}
	if o.Unacknowledged != nil {
		scan, leave := c.s.joinScan(c.about.Account)
		defer leave()
		for _, name := range scan.since(c.ctx, by.Add(prunePause/2), func() []string { return o.Unacknowledged(c.ctx, c.about.Account) }) {
			waiting[name] = true
		}
	}
	for prefix, seen := range c.expectations(math.MaxInt64) {
		name, ours := a.consumerOf(prefix)
		var idle time.Duration
		switch {
		case waiting[name]:
			continue
		case hasPrefix(prefix, flowPrefix):
			idle = flowIdle
		case !ours, strings.HasSuffix(seen.filter, ">"), seen.relayed != "", o.Unacknowledged == nil, o.Gateways, c.account.Asks(ackPrefix + name + ".*.*.*.*.*"):
			idle = foreignIdle
		}
		c.mu.Lock()
		if e := a.expected[prefix]; e != nil && by.Sub(e.used) >= idle && c.ctx.Err() == nil { // an interrupted scan lists nothing
			c.announceExpected(e, -1)
			delete(a.expected, prefix)
		}
		c.mu.Unlock()
	}
}

// consumerOf returns "STREAM.CONSUMER" for an expectation's prefix, if that has one of this server's forms.
func (a *acks) consumerOf(prefix string) (name string, ok bool) {
	if name, ok = strings.CutPrefix(prefix, a.own); !ok {
		name, ok = strings.CutPrefix(prefix, ackPrefix)
	}
	return strings.TrimSuffix(name, "."), ok
}
