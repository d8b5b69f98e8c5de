package member

import (
	"context"
	"errors"
	"time"

	"petiole/sync/live"
)

// SetLive gives the node its end of the live subjects. h then learns of nodes that come and go.
func (n *Node) SetLive(h *live.Hub) {
	n.live.Store(h)
	for _, name := range n.Mesh.PeerNames() {
		h.NodeUp(name)
	}
}

// routeBroken implements [routes.Options.MQTTInDoubt].
func (n *Node) routeBroken(node string, since time.Time, subjects map[string][]string) {
	if h := n.live.Load(); h != nil {
		h.RouteBroken(node, since, subjects)
	}
}

// missedMQTT implements [routes.Options.MQTTMissed].
func (n *Node) missedMQTT(since time.Time) {
	if n.MQTT != nil {
		n.MQTT.RouteBroken(since)
	}
}

// serveRelay answers the node that one of this node's edges has moved to.
func (n *Node) serveRelay(ctx context.Context, _ string, request []byte) ([]byte, error) {
	if h := n.live.Load(); h != nil {
		return h.ServeRelay(ctx, request)
	}
	return nil, errors.New("this node has no edges")
}
