package admin

import "time"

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
