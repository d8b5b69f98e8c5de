package admin

import (
	"time"

	"petiole/internal/base/health"
)

// Cluster describes a hub's connections to the other nodes of its cluster.
type Cluster struct {
	Name  string        `json:"name,omitempty"`
	Addr  string        `json:"addr"`
	Nodes []ClusterNode `json:"nodes"` // the other nodes, sorted by name
	// Missing lists the addresses at which no node is connected.
	Missing []MissingNode `json:"missing,omitempty"`
	// Dropped counts the messages that were dropped on all routes, including routes that have since
	// closed.
	Dropped uint64 `json:"dropped_msgs,omitempty"`
}

// ClusterNode is another node that is connected.
type ClusterNode struct {
	Name          string        `json:"name"`
	ID            string        `json:"id"`
	Version       string        `json:"version,omitempty"`
	Addr          string        `json:"addr"`
	Since         time.Time     `json:"since"`
	RTT           time.Duration `json:"rtt_ns"`
	Leaving       bool          `json:"leaving,omitempty"` // the node accepts no more clients
	Dialled       bool          `json:"dialled,omitempty"` // this node opened the connection
	Subscriptions int64         `json:"subscriptions"`
	InMsgs        uint64        `json:"in_msgs"`
	InBytes       uint64        `json:"in_bytes"`
	OutMsgs       uint64        `json:"out_msgs"`
	OutBytes      uint64        `json:"out_bytes"`
	Dropped       uint64        `json:"dropped_msgs,omitempty"` // messages that the node did not read in time, or that were queued when a connection ended
}

// MissingNode is an address at which a node is expected but not connected.
type MissingNode struct {
	Addr   string `json:"addr"`
	Reason string `json:"reason"`
	// Discovered is true if the address was learned from other nodes, not from a configured route.
	Discovered bool `json:"discovered,omitempty"`
}

// ClusterConditions lists what is wrong with replicas, routes and gateways.
func (st *Status) ClusterConditions() (list health.List) {
	if st.Replication != nil {
		list = conditionsOf(st.Replication.Troubles)
	}
	if st.Cluster != nil {
		for _, m := range st.Cluster.Missing {
			remedy := "start it, or correct `routes`"
			if m.Discovered {
				remedy = "start it; if it has left for good, this ends in a minute"
			}
			list.Add(health.NodeOffline.New("no node is connected at %s (%s): %s", m.Addr, m.Reason, remedy))
		}
	}
	if g := st.Gateways; g != nil {
		for _, m := range g.Missing {
			list.Add(health.GatewayDown.New("cluster %s is not connected (%s): check the network and `gateways`; if it is gone for good, remove it from `gateways` and restart each node", m.Cluster, m.Reason))
		}
		list = append(list, conditionsOf(g.Troubles)...)
	}
	return list
}
