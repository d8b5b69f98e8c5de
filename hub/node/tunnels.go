package node

import "petiole/hub/gateway"

// tunnelVersion is the version of the cluster protocol from which all nodes accept tunnels.
const tunnelVersion = 5

// newJoiner also serves a node without a gateway, because other nodes may pass tunnels to it.
func (n *Node) newJoiner(o Options) *gateway.Joiner {
	j := &gateway.Joiner{Mesh: n.Mesh, Leaders: n.Cluster}
	if o.Engine != nil {
		j.Upgraded = func() bool {
			s := n.Cluster.State()
			return len(s.Nodes) == 0 || s.Require(tunnelVersion) == nil // a new node has no state yet
		}
		j.Register()
	}
	return j
}
