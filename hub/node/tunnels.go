package node

import (
	"petiole/hub/gateway"
	"petiole/hub/internal/introduced"
)

// newJoiner also serves a node without a gateway, because other nodes may pass tunnels to it.
func (n *Node) newJoiner(o Options) *gateway.Joiner {
	j := &gateway.Joiner{Mesh: n.Mesh, Leaders: n.Cluster}
	if o.Engine != nil {
		j.Upgraded = func() bool {
			s := n.Cluster.State()
			return len(s.Nodes) == 0 || s.Require(introduced.Tunnels) == nil // a new node has no state yet
		}
		j.Register()
	}
	return j
}
