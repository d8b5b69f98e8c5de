package transfer

import (
	"time"

	"petiole/internal/base/retry"
	"petiole/sync/priority"
	"petiole/sync/transport"
)

// Offers pass a used-up budget. Only the hub's response shows what its stream has lost, and makes the
// edge's stream keep those messages. But an export that the hub refuses for weeks must not spend the
// budget on offers, so its back-off keeps growing.

// meteredRetry is the longest back-off of an export under a monthly budget.
const meteredRetry = 30 * time.Minute

// meteredBackoff returns the least time between two offers of an export that has been failing for so
// long. exports is the number of the edge's exports.
func meteredBackoff(l priority.Limits, u transport.Urgency, failing time.Duration, exports int) time.Duration {
	switch {
	case l.Allowance == 0, u == transport.UrgencyBulkHigh:
		return 0
	case l.Stopped.Has(u): // all exports share one part of the upkeep
		return min(failing/4, meteredRetry*time.Duration(exports))
	}
	return min(failing/4, meteredRetry)
}

// spareBudget waits until the monthly budget permits another offer. first and last are the times of the
// export's first and last failure in a row.
func (x *exporter) spareBudget(s *outbound, first, last time.Time) {
	for s.Context().Err() == nil {
		backoff := meteredBackoff(s.Window().Limits(), transport.BulkUrgency(x.conf.Priority), last.Sub(first), len(x.sender.exports))
		left := backoff - time.Since(last)
		if left <= 0 {
			return
		}
		retry.Sleep(s.Context(), min(left, x.sender.opts.RetryMax)) // the limits may change meanwhile
	}
}
