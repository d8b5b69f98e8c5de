package gateway

import (
	"context"
	"time"

	"petiole/hub/internal/peering"
)

// link is what outbound and inbound connections have in common.
type link struct {
	g     *Gateway
	conn  *peering.Conn
	hello *peering.Hello // of the other node
	since time.Time
	ctx   context.Context
	end   context.CancelCauseFunc
	out   *peering.Outbox
	calls *peering.Calls
	// view has the addresses of the other node and of the siblings that it reaches. The gateway's
	// lock guards it.
	view []string
}

func newLink(g *Gateway, c *peering.Conn, h *peering.Hello) link {
	l := link{g: g, conn: c, hello: h, since: time.Now(), out: peering.NewOutbox(), view: []string{h.Addr}}
	l.ctx, l.end = context.WithCancelCause(g.ctx)
	l.calls = peering.NewCalls(l.ctx, l.out, h.Cluster, g.services, nil)
	return l
}

// run serves the connection until it ends.
func (l *link) run(frame func(peering.Type, []byte) error, idle func()) {
	l.conn.Serve(l.ctx, peering.Session{Out: l.out, Timing: l.g.o.Timing, Frame: frame, Idle: idle, Fail: l.end})
}

// onCommon takes the frames that travel in both directions.
func (l *link) onCommon(t peering.Type, content []byte) error {
	if t != peering.TypeNodes {
		return l.calls.Frame(t, content)
	}
	var d directory
	if err := peering.DecodeJSON(content, &d); err != nil {
		return err
	}
	l.g.hearRemote(l, &d)
	return nil
}
