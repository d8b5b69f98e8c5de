package admin

import "time"

// Gateways describes a node's connections to other clusters.
type Gateways struct {
	Name     string        `json:"name"` // name of this node's cluster
	Addr     string        `json:"addr"`
	Outbound []GatewayConn `json:"outbound"` // connections that this node opened, sorted by cluster
	Inbound  []GatewayConn `json:"inbound"`
	// Missing lists the known clusters without an outbound connection.
	Missing []MissingGateway `json:"missing,omitempty"`
	// Troubles lists other problems, such as a stream name that exists in two clusters.
	Troubles []Trouble `json:"troubles,omitempty"`
}

// GatewayConn is a connection to a node of another cluster.
type GatewayConn struct {
	Cluster       string        `json:"cluster"`
	Node          string        `json:"node"`
	Nodes         int           `json:"nodes,omitempty"` // known nodes of that cluster; outbound only
	Addr          string        `json:"addr"`
	Configured    bool          `json:"configured,omitempty"` // true if the configuration names the gateway, false if it was discovered
	Since         time.Time     `json:"since"`
	RTT           time.Duration `json:"rtt_ns"`
	Subscriptions int64         `json:"subscriptions"`
	InMsgs        uint64        `json:"in_msgs"`
	InBytes       uint64        `json:"in_bytes"`
	OutMsgs       uint64        `json:"out_msgs"`
	OutBytes      uint64        `json:"out_bytes"`
	Dropped       uint64        `json:"dropped_msgs"`
}

// MissingGateway is a cluster that this node does not reach.
type MissingGateway struct {
	Cluster string `json:"cluster"`
	Reason  string `json:"reason"`
	Dropped uint64 `json:"dropped_msgs,omitempty"`
}
