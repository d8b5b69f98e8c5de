package cluster

import (
	"fmt"
	"slices"
	"time"

	"petiole/hub/group"
	"petiole/hub/meta"
)

// nodeInfo is what a node tells the others about itself.
type nodeInfo struct {
	Version, Oldest int
	Identity        string `json:",omitempty"` // empty without JetStream
	Cluster         string `json:",omitempty"` // empty until it has founded or joined one
	Number          group.NodeID
	Group           group.ID // its meta group, or 0
	Founders        []string `json:",omitempty"` // sorted; empty while unknown
	// Ready says that it has caught up with the meta state and acts on it.
	Ready bool `json:",omitempty"`
	// Adopting says that it has local streams that the meta state may lack.
	Adopting bool `json:",omitempty"`
	Stopping bool `json:",omitempty"`
}

// contact is this node or a connected one.
type contact struct {
	name string
	nodeInfo
	changed time.Time // when its card or the meta leader last changed
	// objection says why the node is not trusted with replicas, or is empty.
	objection string
	// refuses says that it knows this node's identity as removed.
	refuses bool
}

func (c *contact) trusted() bool { return c.Identity != "" && c.objection == "" }

// checkPeer decides how this node, own, treats another. It returns the number that the other's
// replicas go by, or 0 if it exchanges no Raft messages yet; or an objection. voting lists the meta
// group's members, because a removed node is heard until that group has let it go.
func checkPeer(own nodeInfo, c *contact, s *meta.State, voting []group.NodeID) (number group.NodeID, objection string) {
	switch {
	case c.Version < own.Oldest || own.Version < c.Oldest:
		return 0, fmt.Sprintf("it has version %d of the cluster protocol and this node %d; upgrade the older one", c.Version, own.Version)
	case c.Identity == "" || own.Cluster == "":
		return 0, ""
	case c.Cluster != "" && c.Cluster != own.Cluster:
		return 0, "its store belongs to another cluster; correct the routes, or " + rejoin
	case slices.Contains(s.Removed, c.Identity):
		if slices.Contains(voting, c.Number) {
			return c.Number, ""
		}
		return 0, "it was removed from the cluster; stop it, or " + rejoin
	case c.Group > own.Group: // it has recovered the meta group, whose numbers count
		return c.Number, ""
	}
	if n := s.Node(c.name); n != nil && n.Identity == c.Identity {
		return n.Number(), ""
	}
	if c.Cluster == "" || s.Numbered(c.Number) != nil {
		return 0, ""
	}
	return c.Number, "" // s is behind
}

const rejoin = `delete the directory "cluster" in its store and restart it to join as a new node`

// divergence gives cause and remedy for a replica that has stopped with another history than its group.
const divergence = "has diverged and stopped: it has committed entries that the leader lacks, as after a rollback of another node's disk. " +
	"Back up its node's store, which may have the only copy of those; then " + rejoin
