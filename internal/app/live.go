package app

import (
	"github.com/nats-io/nkeys"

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
	e, err := live.NewEdge(live.EdgeOptions{Broker: n.Broker, Device: device, Log: n.Log})
	n.live.Store(e)
	return liveEdge{Edge: e}, err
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
