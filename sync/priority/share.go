package priority

import (
	"cmp"
	"slices"

	"petiole/sync/transport"
)

// Share makes a bulk lane take turns with the bulk lanes of a higher priority, instead of waiting
// until they are done. It does not pass any further lane for that. A client waits for such a lane's
// messages, so a backlog must not starve it.
func (l *Lane) Share() {
	l.SendLane.SetUrgency(transport.UrgencyBulkHigh)
	l.c.mu.Lock()
	defer l.c.mu.Unlock()
	l.flight.shares = true
}

// rank returns the urgency by which the request is served.
func (r *request) rank() transport.Urgency {
	if r.raised {
		return transport.UrgencyBulkHigh
	}
	return r.lane.urgency
}

// raiseSharing puts the requests of sharing lanes after those of bulk lanes of high priority, if one
// of them waits.
func (s *scheduler) raiseSharing() {
	if !slices.ContainsFunc(s.waiting, func(r *request) bool { return r.lane.urgency == transport.UrgencyBulkHigh }) {
		return
	}
	for _, r := range s.waiting {
		r.raised = r.lane.shares
	}
	slices.SortStableFunc(s.waiting, func(a, b *request) int { return cmp.Compare(a.rank(), b.rank()) })
}
