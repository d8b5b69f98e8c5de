package gateway

import (
	"context"
	"time"

	"petiole/hub/cluster/peering"
)

// link holds the state that outbound and inbound connections have in common.
type link struct {
	g     *Gateway
	conn  *peering.Conn
	hello *peering.Hello // the handshake frame that the other node has sent
	since time.Time
	ctx   context.Context
	end   context.CancelCauseFunc
	out   *peering.Outbox
	calls *peering.Calls
	// view holds the addresses of the other node and of the nodes that it reaches in its cluster.
	// It is guarded by Gateway.mu.
	view []string
	// oneWay is since when the other node has reported no connection to this cluster, or zero. It has the same guard.
	oneWay time.Time
}

func newLink(g *Gateway, c *peering.Conn, h *peering.Hello) link {
	l := link{g: g, conn: c, hello: h, since: time.Now(), out: peering.NewOutbox(), view: []string{h.Addr}}
	l.ctx, l.end = context.WithCancelCause(g.ctx)
	l.calls = peering.NewCalls(l.ctx, l.out, h.Cluster, &g.services, nil)
	return l
}

// run serves the connection until it ends, with the callbacks in s.
func (l *link) run(s peering.Session) {
	s.Out, s.Timing, s.Fail = l.out, l.g.o.Timing, l.end
	l.conn.Serve(l.ctx, s)
}

// grace returns how long a silent connection is kept.
func (l *link) grace() time.Duration { return l.g.o.Timing.Grace(l.g.o.Broker.WriteDeadline()) }

// discarded logs the number of messages that were still queued when the connection ended.
func (l *link) discarded(kind string, messages int) {
	if messages > 0 {
		l.g.log.Warn("messages are dropped because a connection with another cluster has ended; check its node and the network",
			"cluster", l.hello.Cluster, "node", l.hello.Name, kind, messages)
	}
}

// onCommon handles the frames that travel in both directions.
func (l *link) onCommon(t peering.Type, content []byte) error {
	if t != peering.TypeNodes {
		return l.calls.Frame(t, content)
	}
	var d directory
	if err := peering.DecodeJSON(content, &d); err != nil {
		return err
	}
	l.g.onRemoteGossip(l, &d)
	return nil
}
