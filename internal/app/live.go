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

func (n *Node) newLive(device nkeys.KeyPair) (liveEdge, error) {
	e, err := live.NewEdge(live.EdgeOptions{Broker: n.Broker, Device: device, Log: n.Log})
	return liveEdge{Edge: e}, err
}

// status describes the edge's live subjects, or returns nil if it has none.
func (e liveEdge) status() *live.Status {
	if st := e.Status(); st.State != live.StateOff {
		return &st
	}
	return nil
}
