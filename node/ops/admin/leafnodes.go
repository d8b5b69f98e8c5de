package admin

import (
	"fmt"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/base/health"
)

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
	// Split names the leaf clusters that seem to have joined both this node and another, with different logins.
	Split []string `json:"split,omitempty"`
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

// Text says why the server is refused, and what to do.
func (x ExcludedLeaf) Text() string {
	return fmt.Sprintf("%s is refused: all servers of its cluster must join node %s; list all nodes in its remote", escape.Line(x.Name), x.Node)
}

// Text describes the remote and its connection.
func (r *LeafRemote) Text() string {
	text := escape.Line(r.URL)
	if r.Account != "" {
		text += " of account " + r.Account
	}
	switch {
	case r.Connected:
		return fmt.Sprintf("%s, connected for %s", text, time.Since(r.Since).Round(time.Second))
	case r.Error != "":
		return text + ", not connected: " + escape.Line(r.Error)
	}
	return text + ", not connected"
}

// RemoteObject identifies one of [LeafNodes.Remotes] by its index. Its URL may change with each attempt.
func RemoteObject(i int) health.Object { return health.Object{Type: "remote", Name: fmt.Sprint(i + 1)} }

func (l *LeafNodes) conditions() (list health.List) {
	if l == nil {
		return nil
	}
	add := func(code health.Code, name, format string) {
		if name != "" {
			list.Add(code.New(format, escape.Line(name)))
		}
	}
	add(health.LeafTooLarge, l.TooLargeFor, "a message was too large for leaf node %s, which stalls a mirror or a consumer that needs it: raise max_payload at both ends")
	add(health.LeafSubscriptions, l.TooManySubsWith, "subscriptions miss messages, because the leaf-node connection to %s has too many: raise max_subscriptions at the accepting server, and subscribe again")
	add(health.LeafNamesakes, l.Namesakes, "two leaf nodes have the name %s, and keep disconnecting each other: give each a server_name of its own")
	add(health.LeafDropping, l.LostFor, "messages were lost with the leaf-node connection to %s: check that server and the network, and copy with a stream what must arrive")
	add(health.LeafRepeats, l.StoresTwice, "stream %s stores messages twice, from an edge's export and from its remote: put their subjects into the remote's deny_exports and deny_imports; the log names one")
	add(health.LeafRepeats, l.SharedUpload, "the hub gets messages on %s from several edges, because a remote brings them to each: put these subjects into deny_imports of each edge's remote")
	for _, cluster := range l.Split {
		add(health.LeafSplit, cluster, "leaf cluster %s has joined several nodes with different logins, so it gets its own messages back: "+
			"give all its servers the same login, or, if they are separate clusters, give each its own name or JetStream domain")
	}
	for _, x := range l.Excluded {
		list.Add(health.LeafExcluded.New("leaf node %s", x.Text()))
	}
	for i := range l.Remotes {
		if r := &l.Remotes[i]; !r.Connected {
			list.Add(health.RemoteDown.New("remote %s", r.Text()).Of(RemoteObject(i)))
		}
	}
	return list
}
