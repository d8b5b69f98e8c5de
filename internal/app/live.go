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
	e, err := live.NewEdge(live.EdgeOptions{Broker: n.Broker, Device: device, Log: n.Log, Retained: n.Retained(), Meta: n.Engine.Meta(), MQTTLost: n.LostAtLink})
	n.live.Store(e)
	return liveEdge{Edge: e}, err
}

// leaveTimeout is how long a restart of the link waits for the live messages under way.
const leaveTimeout = 3 * time.Second

// holdLive makes live messages wait while an edge's link restarts, if it leads to the same hub afterwards.
func holdLive(old Link, cur, next *config.Config) {
	if u, ok := old.(uplink); ok && reflect.DeepEqual(cur.Uplink, next.Uplink) && cur.Link.Account == next.Link.Account {
		ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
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
