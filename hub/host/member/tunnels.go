package member

import (
	"petiole/hub/cluster/gateway"
)

// newJoiner also serves a node without a gateway, because other nodes may pass tunnels to it.
func (n *Node) newJoiner(o Options) *gateway.Joiner {
	j := &gateway.Joiner{Mesh: n.Mesh, Leaders: n.Cluster}
	if o.Engine != nil {
		j.Member = true
		j.Register()
	}
	return j
}
