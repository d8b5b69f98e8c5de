package live

import (
	"slices"

	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/sync/live/lanes"
	"petiole/sync/live/traffic"
	"petiole/sync/live/writes"
	"petiole/sync/transport"
)

// writeLink implements [writes.Link].
type writeLink struct{ *Link }

func (l writeLink) RefusesWrite(subj []byte) string { return l.refusesWrite(subj) }

func (l writeLink) Backlog() <-chan struct{}                          { return l.lanes.Backlog(transport.UrgencyBulk) }
func (l writeLink) Enqueue(m *broker.LeafMsg, r traffic.Route) string { return l.enqueue(m, r) }

func (l writeLink) Successor() (*writes.Conn, bool) {
	next, holding := l.successor()
	return next.writes, holding
}

// refusesWrite returns why the edge cannot send the hub a write to subj, or "".
func (l *Link) refusesWrite(subj []byte) string {
	right := l.js.PublishRight()
	if right == nil || l.Away() || l.s.Context().Err() != nil {
		return writes.RefusedUnreachable
	}
	if l.lanes.StopsBulk() {
		return lanes.RefusedStopped
	}
	if slices.ContainsFunc(l.copies().Arriving(), func(a plan.Alias) bool { return a.Overlaps(string(subj)) }) && l.Settings().LimitsWrite(subj) {
		return traffic.RefusedCopy
	}
	return writes.MissingRight(&plan.Rights{Publish: *right}, subj)
}

// WhyNoWrite returns why an edge would not pass a publish to subj, a subject of an import, on to the
// hub's stream. It returns "" if it would.
func (l *Link) WhyNoWrite(subj string) string {
	if writes.GoesUpWithPrefix(l.Settings(), []byte(subj)) {
		return "a live entry with a prefix has the subject"
	}
	return l.refusesWrite([]byte(subj))
}

// writeConn waits until a planned change of the connection is over. It returns nil if there is no connection.
func (e *Edge) writeConn() *writes.Conn {
	if h := e.hold.Load(); h != nil {
		<-h.done
	}
	if l := e.Link(); l != nil {
		return l.writes
	}
	return nil
}

// Write is [writes.Edge.Write].
func (e *Edge) Write(m *broker.Msg) bool { return e.writes.Write(m) }

// GuardBuckets is [writes.Edge.GuardBuckets].
func (e *Edge) GuardBuckets(guard writes.Guard) { e.writes.GuardBuckets(guard) }

// Close removes the edge's handlers from the broker, until the next call of [Edge.Set]. It does not end a connection.
func (e *Edge) Close() { e.writes.HandleBuckets(&plan.Settings{}) }

// RefuseReadOnly is [writes.Edge.RefuseReadOnly].
func (e *Edge) RefuseReadOnly(why func(subj []byte) string) { e.writes.RefuseReadOnly(why) }
