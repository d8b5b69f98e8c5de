package node

import (
	"context"
	"errors"

	"petiole/sync/live"
)

// SetLive gives the node its end of the live subjects. h then learns of nodes that come and go.
func (n *Node) SetLive(h *live.Hub) {
	n.live.Store(h)
	for _, name := range n.Mesh.PeerNames() {
		h.NodeUp(name)
	}
}

// serveRelay answers the node that one of this node's edges has moved to.
func (n *Node) serveRelay(ctx context.Context, _ string, request []byte) ([]byte, error) {
	if h := n.live.Load(); h != nil {
		return h.ServeRelay(ctx, request)
	}
	return nil, errors.New("this node has no edges")
}
