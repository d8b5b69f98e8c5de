package transfer

import (
	"slices"
	"time"

	"petiole/sync/export"
)

// flushPoll is how often Flush compares the ledgers with the streams.
const flushPoll = 10 * time.Millisecond

// Flush waits up to limit until the hub has the waiting messages. It does not wait for an export that is
// paused, fails or has no connection. Call it at a stop, before [Sender.Drain].
func (s *Sender) Flush(limit time.Duration) {
	if s.closing.Load() || !slices.ContainsFunc(s.exports, (*exporter).proceeds) {
		return
	}
	close(s.hurry)
	deadline := time.Now().Add(limit)
	_ = s.recordReadings(limit) // the last report counts late readings as waiting
	for time.Now().Before(deadline) {
		copying := slices.ContainsFunc(s.exports, (*exporter).copying)
		s.ledgers.Update(time.Now())
		if !copying && !slices.ContainsFunc(s.exports, (*exporter).delivers) {
			return
		}
		time.Sleep(flushPoll)
	}
}

// delivers reports whether the export proceeds, and the hub may still lack messages.
func (x *exporter) delivers() bool {
	return x.proceeds() && (x.ledger.View().Counts.Waiting > 0 || !x.inStep())
}

// proceeds reports whether the export has a connection to the hub, and may send.
func (x *exporter) proceeds() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.checked != nil && !x.failing && x.paused == ""
}

// copying reports whether the export proceeds, and its stream still lacks messages of its origins.
func (x *exporter) copying() bool {
	x.mu.Lock()
	src := x.src
	x.mu.Unlock()
	return x.proceeds() && export.Lags(src)
}
