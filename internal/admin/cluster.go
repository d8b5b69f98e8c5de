package admin

import "time"

// Cluster is what a hub knows of the cluster that it belongs to.
type Cluster struct {
	Name  string        `json:"name,omitempty"`
	Addr  string        `json:"addr"`
	Nodes []ClusterNode `json:"nodes"` // the others, by name
	// Missing are addresses where no node is connected.
	Missing []MissingNode `json:"missing,omitempty"`
	// Dropped counts the messages that were dropped on all routes, past ones included.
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
	Leaving       bool          `json:"leaving,omitempty"` // it takes no more clients
	Dialled       bool          `json:"dialled,omitempty"` // by this node
	Subscriptions int64         `json:"subscriptions"`
	InMsgs        uint64        `json:"in_msgs"`
	InBytes       uint64        `json:"in_bytes"`
	OutMsgs       uint64        `json:"out_msgs"`
	OutBytes      uint64        `json:"out_bytes"`
	Dropped       uint64        `json:"dropped_msgs,omitempty"` // it did not take them, or a connection ended
}

// MissingNode is where a node should be.
type MissingNode struct {
	Addr   string `json:"addr"`
	Reason string `json:"reason"`
	// Discovered says that no configured route has the address.
	Discovered bool `json:"discovered,omitempty"`
}
