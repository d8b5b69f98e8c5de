package app

import (
	"context"
	"reflect"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/internal/config"
	"petiole/sync/live"
)

// liveEdge is the edge's service for live subjects, whose messages cross the link without being
// stored.
type liveEdge struct {
	*live.Edge
	stop func() // stops applying changes of the link settings to the service
}

// newLive returns the service for a new link. The links of one device share it, so that its counts
// last until the program ends.
func (n *Node) newLive(device nkeys.KeyPair) (liveEdge, error) {
	if e := n.live.Load(); e != nil && e.Serves(device) {
		return liveEdge{Edge: e}, nil
	}
	e, err := live.NewEdge(live.EdgeOptions{Broker: n.Broker, Device: device, Log: n.Log, Serves: n.Engine.Serves, Retained: n.Retained(), Meta: n.Engine.Meta(), Unrecorded: n.unrecorded, MQTTLost: n.LostAtLink, MQTTUnsure: n.UnsureAtLink})
	n.live.Store(e)
	return liveEdge{Edge: e}, err
}

// findUnrecorded notes which of an edge's push consumers an earlier release may have created for the hub.
func (n *Node) findUnrecorded() {
	if n.program.Program != config.Edge {
		return
	}
	var err error
	n.unrecorded, err = live.FindUnrecorded(n.Engine.Meta(), n.Broker, n.Config().LinkSettings())
	if err != nil {
		n.Log.Warn("push consumers that you create now may stop when `manage` ends; free disk space, and restart", "err", err)
	}
}

// LiveLink is a [Link] that carries live messages.
type LiveLink interface {
	// MoveAway lets the edges move to other nodes, and waits for that until ctx ends.
	MoveAway(ctx context.Context)
	// Finish sends the queued live messages before the program stops, until ctx ends.
	Finish(ctx context.Context)
}

// moveTimeout is how long a stopping node waits for its edges to move.
const moveTimeout = 5 * time.Second

// MoveAway implements LiveLink. An edge has no other nodes.
func (uplink) MoveAway(context.Context) {}

// Finish implements LiveLink.
func (u uplink) Finish(ctx context.Context) { u.live.Finish(ctx) }

// moveEdges hands this node's edges to the other nodes.
func (n *Node) moveEdges(ctx context.Context) {
	if l, ok := n.currentLink().(LiveLink); ok {
		ctx, cancel := context.WithTimeout(ctx, moveTimeout)
		defer cancel()
		l.MoveAway(ctx)
	}
}

// stopLink closes the link at the end of the program.
func (n *Node) stopLink(link Link) error {
	if l, ok := link.(LiveLink); ok {
		ctx, cancel := context.WithTimeout(context.Background(), linkTimeout)
		defer cancel()
		l.Finish(ctx)
	}
	ctx, cancel := context.WithTimeout(context.Background(), linkTimeout)
	defer cancel()
	err := link.Close(ctx)
	if u, ok := link.(uplink); ok && err == nil {
		u.live.Save()
	}
	return err
}

// holdLive makes live messages wait while an edge's link restarts, if it leads to the same hub afterwards.
func holdLive(old Link, cur, next *config.Config) {
	if u, ok := old.(uplink); ok && reflect.DeepEqual(cur.Uplink, next.Uplink) && cur.Link.Account == next.Link.Account {
		ctx, cancel := context.WithTimeout(context.Background(), live.LeaveTime)
		defer cancel()
		u.live.Leave(ctx)
	}
}

// Review implements Reviewer: a reload may have changed max_payload.
func (u uplink) Review(...string) { u.live.Refresh() }

// status describes the edge's live subjects, or returns nil if it has none.
func (e liveEdge) status() *live.Status {
	if st := e.Status(); st.State != live.StateOff {
		return &st
	}
	return nil
}
