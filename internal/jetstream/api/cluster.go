package api

import "time"

// Response types that only a cluster sends.
const (
	TypeStreamStepDown   = TypePrefix + "stream_leader_stepdown_response"
	TypeConsumerStepDown = TypePrefix + "consumer_leader_stepdown_response"
	TypeMetaStepDown     = TypePrefix + "meta_leader_stepdown_response"
	TypePeerEvacuate     = TypePrefix + "stream_evacuate_peer_response"
	TypeServerRemove     = TypePrefix + "meta_server_remove_response"
	TypeServerEvacuate   = TypePrefix + "meta_server_evacuate_response"
)

// Placement selects the nodes of a stream, or its next leader. A single server only records it.
type Placement struct {
	Cluster   string   `json:"cluster,omitempty"`
	Tags      []string `json:"tags,omitempty"`      // a node must have all of these tags
	Preferred string   `json:"preferred,omitempty"` // the name of the node that should lead
}

// ClusterInfo describes the replicas of a stream, a consumer or the meta group.
type ClusterInfo struct {
	Name        string      `json:"name,omitempty"` // cluster name
	RaftGroup   string      `json:"raft_group,omitempty"`
	Leader      string      `json:"leader,omitempty"`
	LeaderSince *time.Time  `json:"leader_since,omitempty"`
	Replicas    []*PeerInfo `json:"replicas,omitempty"` // without the leader, sorted by name

	Desired *DesiredCluster `json:"desired,omitempty"` // set while the stream moves to another cluster
}

// PeerInfo describes a follower as its leader sees it.
type PeerInfo struct {
	Name    string        `json:"name"`
	Current bool          `json:"current"` // the follower responds and has caught up
	Offline bool          `json:"offline,omitempty"`
	Active  time.Duration `json:"active"`            // time since the follower last responded
	Lag     uint64        `json:"lag,omitempty"`     // in log entries
	Peer    string        `json:"peer"`              // the node's identity
	Pending bool          `json:"pending,omitempty"` // the follower does not vote yet
}

// MetaClusterInfo describes the meta group.
type MetaClusterInfo struct {
	Name         string      `json:"name,omitempty"`
	Leader       string      `json:"leader,omitempty"`
	Peer         string      `json:"peer,omitempty"` // the identity of the node that leads the meta group
	Replicas     []*PeerInfo `json:"replicas,omitempty"`
	Size         int         `json:"cluster_size"`
	QuorumNeeded int         `json:"quorum_needed"`
	Pending      int         `json:"pending"` // entries committed but not applied
}

// StepDownRequest is the optional body of the LEADER.STEPDOWN requests.
type StepDownRequest struct {
	Placement *Placement `json:"placement,omitempty"`
}

// PeerRemoveRequest is the body of STREAM.PEER.REMOVE and STREAM.PEER.EVACUATE.
type PeerRemoveRequest struct {
	Peer string `json:"peer"` // a node's name or identity
}

// ServerRequest is the body of SERVER.REMOVE and SERVER.EVACUATE.
type ServerRequest struct {
	Name string `json:"peer"`
	ID   string `json:"peer_id,omitempty"` // the node's identity; takes precedence over Name
}

// Types and subjects of a cluster's advisories. ".<stream>" is appended to the subject of an
// advisory about a stream, and ".<stream>.<consumer>" to that of an advisory about a consumer.
const (
	StreamLeaderElectedType      = "io.nats.jetstream.advisory.v1.stream_leader_elected"
	StreamLeaderElectedSubject   = "$JS.EVENT.ADVISORY.STREAM.LEADER_ELECTED"
	StreamQuorumLostType         = "io.nats.jetstream.advisory.v1.stream_quorum_lost"
	StreamQuorumLostSubject      = "$JS.EVENT.ADVISORY.STREAM.QUORUM_LOST"
	ConsumerLeaderElectedType    = "io.nats.jetstream.advisory.v1.consumer_leader_elected"
	ConsumerLeaderElectedSubject = "$JS.EVENT.ADVISORY.CONSUMER.LEADER_ELECTED"
	ConsumerQuorumLostType       = "io.nats.jetstream.advisory.v1.consumer_quorum_lost"
	ConsumerQuorumLostSubject    = "$JS.EVENT.ADVISORY.CONSUMER.QUORUM_LOST"
	MetaLeaderElectedType        = "io.nats.jetstream.advisory.v1.domain_leader_elected"
	MetaLeaderElectedSubject     = "$JS.EVENT.ADVISORY.DOMAIN.LEADER_ELECTED"
	ServerRemovedType            = "io.nats.jetstream.advisory.v1.server_removed"
	ServerRemovedSubject         = "$JS.EVENT.ADVISORY.SERVER.REMOVED"
)

// LeaderEvent reports that a stream, a consumer or the meta group elected a leader or lost its
// quorum.
type LeaderEvent struct {
	Event
	Account  string      `json:"account,omitempty"` // set only in the event that is published in the system account
	Stream   string      `json:"stream,omitempty"`
	Consumer string      `json:"consumer,omitempty"`
	Leader   string      `json:"leader,omitempty"`
	Replicas []*PeerInfo `json:"replicas"`
	Cluster  string      `json:"cluster,omitempty"` // set only in events about the meta group
}

// ServerRemovedEvent reports that a node was removed from its cluster.
type ServerRemovedEvent struct {
	Event
	Server   string `json:"server"`
	ServerID string `json:"server_id"`
	Cluster  string `json:"cluster"`
}
