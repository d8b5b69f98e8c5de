package cluster

import (
	"fmt"
	"slices"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
)

// nodeInfo is the description of itself that a node sends to the other nodes.
type nodeInfo struct {
	Version, Oldest int
	Identity        string `json:",omitempty"` // empty without JetStream
	Cluster         string `json:",omitempty"` // the cluster's ID; empty until the node has founded or joined one
	Number          multiraft.NodeID
	Group           multiraft.ID // the ID of the node's meta group, or 0
	Founders        []string     `json:",omitempty"` // sorted; empty while unknown
	// Ready means that the node has caught up with the meta state and acts on it.
	Ready bool `json:",omitempty"`
	// Adopting means that the node has started with unreplicated streams that its saved meta state
	// did not list. The node may still have to add those streams to the meta state.
	Adopting bool `json:",omitempty"`
	Stopping bool `json:",omitempty"`
}

// contact describes this node or a connected node.
type contact struct {
	name string
	nodeInfo
	changed time.Time // when the node's nodeInfo or the cluster's meta leader last changed
	// refusalReason is the reason why the node is not trusted with replicas. It is empty if there is
	// none.
	refusalReason string
	// refuses means that the described node considers the local node removed from the cluster.
	refuses bool
}

func (c *contact) trusted() bool { return c.Identity != "" && c.refusalReason == "" }

// checkPeer decides whether this node, which own describes, exchanges Raft messages with node c. If
// so, it returns c's node number. If that cannot be decided yet, it returns 0. If c is refused, it
// returns the reason. voting lists the members of the meta group: a removed node is
// still accepted until that group has dropped it.
func checkPeer(own nodeInfo, c *contact, s *meta.State, voting []multiraft.NodeID) (number multiraft.NodeID, refusalReason string) {
	switch {
	case c.Version < own.Oldest || own.Version < c.Oldest:
		return 0, fmt.Sprintf("it has version %d of the cluster protocol and this node %d; upgrade the older one", c.Version, own.Version)
	case c.Identity == "" || own.Cluster == "":
		return 0, ""
	case c.Cluster != "" && c.Cluster != own.Cluster:
		return 0, "its store belongs to another cluster; correct the routes, or " + rejoinAdvice
	case slices.Contains(s.Removed, c.Identity):
		if slices.Contains(voting, c.Number) {
			return c.Number, ""
		}
		return 0, "it was removed from the cluster; stop it, or " + rejoinAdvice
	case c.Group > own.Group: // c is in a later, recovered meta group, so trust the node number that it reports
		return c.Number, ""
	}
	if n := s.Node(c.name); n != nil && n.Identity == c.Identity {
		return n.Number(), ""
	}
	if c.Cluster == "" || s.Numbered(c.Number) != nil {
		return 0, ""
	}
	return c.Number, "" // the meta state does not list node c yet, so use the number that c reports
}

const rejoinAdvice = `delete the directory "cluster" in its store and restart it to join as a new node`

// divergenceAdvice is the cause and remedy for a replica that has stopped because its log differs from
// its group's.
const divergenceAdvice = "has diverged and stopped: it has committed entries that the leader lacks, as after a rollback of another node's disk. " +
	"Back up its node's store, which may have the only copy of those; then " + rejoinAdvice
