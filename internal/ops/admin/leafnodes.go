package admin

import "time"

// LeafNodes describes the connections to nats-servers. Its counters cover the time since the start.
type LeafNodes struct {
	URL         string           `json:"url,omitempty"` // where a hub accepts leaf nodes
	Connections []LeafConnection `json:"connections"`
	Remotes     []LeafRemote     `json:"remotes,omitempty"` // the servers that an edge joins

	Total    uint64 `json:"total_connections"`
	InMsgs   uint64 `json:"in_msgs"`
	OutMsgs  uint64 `json:"out_msgs"`
	InBytes  uint64 `json:"in_bytes"`
	OutBytes uint64 `json:"out_bytes"`
	// Failures counts the connections that ended badly, by cause.
	Failures map[string]uint64 `json:"failures"`
	// Dropped counts the messages that were dropped in either direction, by cause.
	Dropped map[string]uint64 `json:"dropped"`
	// TooLargeFor names a server for which a message was too large in the last five minutes.
	TooLargeFor string `json:"too_large_for,omitempty"`
	// TooManySubsWith names a server on whose connection a subscription was refused in that time.
	TooManySubsWith string `json:"too_many_subscriptions_with,omitempty"`
	// Namesakes is a name under which two servers have replaced each other in that time.
	Namesakes string `json:"namesakes,omitempty"`
	// LostFor names a server whose connection has ended with unsent messages in that time.
	LostFor string `json:"lost_for,omitempty"`
	// StoresTwice names a stream that has got a message through an export and a leaf node in that time.
	StoresTwice string `json:"stores_twice,omitempty"`
	// SharedUpload names the subjects of a remote's message that this edge and another have sent to the hub in that time.
	SharedUpload string `json:"shared_upload,omitempty"`
	// Excluded lists the servers that cannot join, because another node serves their cluster.
	Excluded []ExcludedLeaf `json:"excluded,omitempty"`
}

// LeafConnection is a connection to a nats-server. Name, Version and Domain are what that server says.
type LeafConnection struct {
	Name          string        `json:"name"`
	Account       string        `json:"account,omitempty"` // absent for the global account
	Addr          string        `json:"addr"`
	Version       string        `json:"version,omitempty"`
	Domain        string        `json:"domain,omitempty"`
	Since         time.Time     `json:"since"`
	RTT           time.Duration `json:"rtt_ns"`
	Compression   string        `json:"compression,omitempty"`
	InMsgs        uint64        `json:"in_msgs"`
	OutMsgs       uint64        `json:"out_msgs"`
	Dropped       uint64        `json:"dropped"`
	Subscriptions int           `json:"subscriptions"`
}

// LeafRemote is the state of one of `leafnodes { remotes }`.
type LeafRemote struct {
	Account   string    `json:"account,omitempty"` // absent for the global account
	URL       string    `json:"url"`               // the address that was dialed last
	Connected bool      `json:"connected"`
	Since     time.Time `json:"since,omitzero"`  // when Connected last changed
	Error     string    `json:"error,omitempty"` // why the last connection or attempt ended
}

// ExcludedLeaf is a server of a leaf cluster that has dialed the wrong node of a hub, and no other since.
type ExcludedLeaf struct {
	Name    string `json:"name"`
	Account string `json:"account,omitempty"` // absent for the global account
	Node    string `json:"node"`              // the node that serves its cluster
}
