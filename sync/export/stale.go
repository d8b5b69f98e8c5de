package export

import (
	"strings"
	"time"

	"petiole/sync/frame"
)

// An export carries messages, so the hub does not see a key go that leaves no delete marker. The
// ledger counts such keys as stale.

// keepsKeys reports whether both the stream and the hub's stream are buckets.
func (r *record) keepsKeys(l *streamLedger) bool {
	both := func(prefix string) bool {
		return strings.HasPrefix(l.Stream, prefix) && strings.HasPrefix(r.To, prefix)
	}
	return both("KV_") || both("OBJ_")
}

// countStale counts the keys that the stream has removed without a marker since the last call.
func (r *record) countStale(l *streamLedger, t *StreamTally, now time.Time) {
	u := t.Unmarked
	if u.At > l.UnmarkedAt && l.Synced && r.keepsKeys(l) {
		r.Rest.Stale.Add(max(u.Keys-min(u.Keys, l.unmarked), 1), now)
	}
	l.unmarked, l.UnmarkedAt = u.Keys, max(l.UnmarkedAt, u.At)
}

// countDeleted counts the keys that a deleted stream may have left at the hub.
func (r *record) countDeleted(l *streamLedger, now time.Time) {
	if !r.keepsKeys(l) {
		return
	}
	n := l.Counts.Stored + l.inFlight
	if l.src != nil {
		n = min(n, l.seen.State.Msgs+l.Taken-min(l.Taken, l.seen.Taken))
	}
	r.Rest.Stale.Add(n, now)
}

// countDiverged counts the keys that the hub has changed after the state to which the edge has gone back.
// A copy gets those changes again.
func (r *record) countDiverged(l *streamLedger, hub *frame.Position, d *Decision, now time.Time) {
	if r.keepsKeys(l) && !isCopy(l.src) {
		r.Rest.Stale.Add(min(hub.Through-min(hub.Through, d.Next-1), hub.Msgs), now)
	}
}
