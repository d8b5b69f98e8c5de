package meta

import (
	"petiole/hub/group"
	"petiole/internal/jetstream/api"
)

// Version is the highest version of the cluster protocol that this program knows. A new command of
// the meta group or of streams needs a new version. So does a new rule for an old command, such as
// another placement. See "Versions" in the README of package cluster.
const Version = 2

// Command is one change of the state. It is logged as JSON.
type Command struct {
	// Version selects the rules by which the command is applied. The leader sets it to at most
	// [State.CommonVersion].
	Version int
	// ID is a random string. A command that is retried soon with the same ID has no further effect,
	// and gets the first result. ID also seeds new replica ids.
	ID string
	View

	// Exactly one of these is set.
	Admit      *Admit      `json:",omitempty"`
	Drain      *Drain      `json:",omitempty"`
	Remove     *Remove     `json:",omitempty"`
	Create     *Create     `json:",omitempty"`
	Adopt      *Adopt      `json:",omitempty"`
	Update     *Update     `json:",omitempty"`
	Configured *Configured `json:",omitempty"`
	Delete     *Delete     `json:",omitempty"`
	RemovePeer *RemovePeer `json:",omitempty"`
	Replace    *Replace    `json:",omitempty"`
	Settle     *Settle     `json:",omitempty"`
	Recover    *Recover    `json:",omitempty"`
	Condemn    *Tombstone  `json:",omitempty"` // orders a node to remove a deleted stream that a restored backup has brought back
	Bury       *Tombstone  `json:",omitempty"` // reports that a node has removed its copy of a stream, which deletes the tombstone
	Put        []Change    `json:",omitempty"`
	Repair     bool        `json:",omitempty"` // see [State.NeedsRepair]
	Rebalance  bool        `json:",omitempty"` // evens out the nodes' numbers of replicas
}

// View holds the inputs that only the meta leader knows.
type View struct {
	Online []string // the members that are ready for replicas
	// UniqueTag is a prefix. The nodes of a stream need different tags that begin with it.
	UniqueTag string `json:",omitempty"`
}

// Admit adds a node or updates its entry. A new identity replaces the earlier identity with the
// same name.
type Admit struct {
	Profile
	Group group.ID
	// Replica is the id of the node's replica of the meta group. It includes the node number that
	// the node asks for; if that number is taken, the node gets another.
	Replica group.ReplicaID
}

// Drain starts or ends the draining of a node.
type Drain struct {
	Peer string
	On   bool
}

// Remove removes a node. An online node first hands over its replicas.
type Remove struct{ Peer string }

// Create creates a stream, unless it exists with the same configuration.
type Create struct {
	Spec
	Limits Limits
	Near   string // the node that is preferred in a tie
}

// Adopt adds a local stream that a node already has to the state.
type Adopt struct {
	Spec
	Node string
}

// Update changes a stream's configuration, and its replicas accordingly. If Config.Replicas is 0,
// their number stays.
type Update struct {
	Account string
	Config  api.StreamConfig
	Limits  Limits
	Leader  string // this node keeps its replica when the stream is scaled down
}

// Configured reports a stream's actual configuration after its leader has processed revision Rev.
type Configured struct {
	Key
	Rev     uint64
	Config  api.StreamConfig
	Refusal *api.Error `json:",omitempty"`
}

// Delete deletes a stream, or all of the account's if All is set.
type Delete struct {
	Key
	All bool `json:",omitempty"`
}

// RemovePeer moves one replica to another node.
type RemovePeer struct {
	Key
	Peer string
}

// Replace gives a lost replica a new id on the same node. If Old is 0, it reports a copy that the
// state does not list.
type Replace struct {
	Key
	Old, New group.ReplicaID
}

// Settle reports that a stream's Raft group now has exactly the replicas that revision Rev assigned
// to it.
type Settle struct {
	Key
	Rev uint64
}

// Recover founds a new group on one node's copy of a stream. It adds the stream to the state if
// necessary.
type Recover struct {
	Spec
	Node  string
	Group group.ID // the group that the copy belongs to, if any
}

// Result is the outcome of a command.
type Result struct {
	Err *api.Error `json:",omitempty"`
	// Skipped means that a member does not support the command's version. The command must be
	// proposed again.
	Skipped bool `json:"-"`
	// Stale means that the command was made for an earlier state, and had no effect.
	Stale   bool            `json:",omitempty"`
	Created bool            `json:",omitempty"`
	Replica group.ReplicaID `json:",omitempty"` // the meta replica of an admitted node
	Moved   int             `json:",omitempty"` // the number of replicas that Rebalance has moved
	Rev     uint64
}
