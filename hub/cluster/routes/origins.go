package routes

import (
	"context"

	"petiole/internal/nats/broker"
)

// origins implements [peering.Origins] for the messages that come from one node.
type origins struct{ *node }

// Listens implements [peering.Origins]. A request from a client of the sending node itself never
// arrives before the subscription to its reply subject, because a TypeFence frame makes the request
// wait.
func (o origins) Listens(origin string, p *broker.Publisher, reply []byte) bool {
	switch origin {
	case o.hello.Name:
		return true
	case "":
		return p.Reaches(nil, reply)
	}
	n := o.m.peer(origin)
	return n == nil || p.Reaches(n, reply)
}

// Sync implements [peering.Origins]. It waits at most one heartbeat interval. If the node's
// subscriptions take longer to arrive, the reply to its request may be lost, but the requests of
// other nodes are not delayed any further.
func (o origins) Sync(origin string) {
	ctx, cancel := context.WithTimeout(o.ctx, o.m.o.Timing.Beat)
	defer cancel()
	if origin == "" {
		_ = o.m.Settle(ctx)
	} else if n := o.m.peer(origin); n != nil {
		_ = n.barrier(ctx)
	}
}
