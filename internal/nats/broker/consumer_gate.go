package broker

import (
	"strings"
	"sync"
	"sync/atomic"

	"petiole/internal/nats/access/guard"
)

// A link stops a push consumer that its peer has created by not subscribing for it. That does not stop
// one that delivers to a client or a stream of the consumer's own end. So each node also asks a gate
// before such a consumer delivers.

type consumerGate struct {
	ofEdges, ofHub atomic.Pointer[func(account string, c PushConsumer) bool]
	stopsSchedule  atomic.Pointer[func(Schedule) bool]

	mu       sync.Mutex
	watchers map[*func()]struct{}
}

// StopConsumers sets the function that decides which push consumers keep their messages. It is asked
// only about those that edges have created, and do not deliver back over it. It runs under a
// stream's lock, and must not block. Call StopConsumers again when its answers may have changed.
func (s *Server) StopConsumers(stops func(account string, c PushConsumer) bool) {
	s.consumerGate.ofEdges.Store(&stops)
	s.consumerGate.changed()
}

// StopHubsConsumers is like StopConsumers, for those that the node's hub has created. A site has both kinds.
func (s *Server) StopHubsConsumers(stops func(account string, c PushConsumer) bool) {
	s.consumerGate.ofHub.Store(&stops)
	s.consumerGate.changed()
}

func (g *consumerGate) changed() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for changed := range g.watchers {
		(*changed)()
	}
}

// Stops reports whether the consumer must not deliver; see [Server.StopConsumers].
func (a *Account) Stops(c PushConsumer) bool {
	stops := a.srv.consumerGate.ofEdges.Load()
	if c.MadeByHub() {
		stops = a.srv.consumerGate.ofHub.Load()
	}
	return stops != nil && c.isGated() && (*stops)(a.name, c)
}

// WatchStops calls changed whenever the result of [Account.Stops] may have changed. changed must not block.
func (a *Account) WatchStops(c PushConsumer, changed func()) (cancel func()) {
	if !c.isGated() {
		return func() {}
	}
	g := &a.srv.consumerGate
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.watchers == nil {
		g.watchers = map[*func()]struct{}{}
	}
	g.watchers[&changed] = struct{}{}
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.watchers, &changed)
	}
}

func (c PushConsumer) isGated() bool {
	return c.Origin != "" && !isLinkReply(bytesOf(c.To))
}

// MadeByHub reports whether an edge's hub has created the consumer.
func (c PushConsumer) MadeByHub() bool {
	return strings.HasPrefix(c.Origin, guard.LinkPrefix+guard.LinkHubID+".")
}

// Schedule describes a message schedule that is due.
type Schedule struct {
	Stream, Subject string
	Source, Target  string // Source is empty unless the schedule copies a message
	Creator         string // the ID in the reply subjects of the edge that has set it, or ""
}

// StopSchedules sets the function that decides whether a schedule which an edge has set must wait. It runs
// under a stream's lock, and must not block. The stream asks again each minute.
func (s *Server) StopSchedules(stops func(Schedule) bool) { s.consumerGate.stopsSchedule.Store(&stops) }

// StopsSchedule reports whether the schedule must not fire; see [Server.StopSchedules].
func (a *Account) StopsSchedule(s Schedule) bool {
	stops := a.srv.consumerGate.stopsSchedule.Load()
	return stops != nil && s.Creator != "" && (*stops)(s)
}
