package meta

import (
	"petiole/hub/cluster/multiraft"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

// Version is the highest version of the cluster protocol that this program knows. It must be raised
// for each new command of the meta group or of streams. It must also be raised when an existing
// command gets a new rule, such as a different way to place replicas. See "Versions" in the README
// of package cluster.
const Version = 10

// Command is one change of the state. It is logged as JSON.
type Command struct {
	// Version selects the rules by which the command is applied. The leader sets it to at most
	// [State.CommonVersion].
	Version int
	// ID is a random string. If a command is retried soon with the same ID, the retry has no
	// further effect and gets the first result. ID also seeds the random numbers for new replica
	// ids.
	ID string
	View

	// Exactly one of these is set.
	Admit        *Admit      `json:",omitempty"`
	Drain        *Drain      `json:",omitempty"`
	Remove       *Remove     `json:",omitempty"`
	Create       *Create     `json:",omitempty"`
	Adopt        *Adopt      `json:",omitempty"`
	Update       *Update     `json:",omitempty"`
	Grow         *Grow       `json:",omitempty"`
	Configured   *Configured `json:",omitempty"`
	Delete       *Delete     `json:",omitempty"`
	RemovePeer   *RemovePeer `json:",omitempty"`
	Replace      *Replace    `json:",omitempty"`
	Settle       *Settle     `json:",omitempty"`
	Recover      *Recover    `json:",omitempty"`
	OrderRemoval *Tombstone  `json:"Condemn,omitempty"` // orders a node to remove a deleted stream that a restored backup has brought back
	CopyRemoved  *Tombstone  `json:"Bury,omitempty"`    // reports that a node has removed its copy of a stream, which deletes the tombstone
	Move         *MoveStep   `json:",omitempty"`
	Put          []Change    `json:",omitempty"`
	Repair       bool        `json:",omitempty"` // moves or adds replicas where needed; see [State.NeedsRepair]
	Rebalance    bool        `json:",omitempty"` // evens out the nodes' numbers of replicas
}

// View holds the inputs of a command that only the meta leader knows.
type View struct {
	Online []string // the names of the member nodes that are ready to take replicas
	// UniqueTag is a prefix of server tags, such as "az:". The nodes that hold replicas of one
	// stream must each have a different tag with this prefix.
	UniqueTag string `json:",omitempty"`
}

// Admit adds a node to the cluster, or updates its entry. If a node with the same name but another
// identity is listed, the new node replaces it.
type Admit struct {
	Profile
	Group multiraft.ID
	// Replica is the id of the node's replica of the meta group. It includes the node number that
	// the node asks for; if that number is taken, the node gets another.
	Replica multiraft.ReplicaID
}

// Drain starts or ends the draining of a node.
type Drain struct {
	Peer string
	On   bool
}

// Remove removes a node from the cluster. If the node is online, its replicas are first moved to
// other nodes.
type Remove struct{ Peer string }

// Create creates a stream, unless it exists with the same configuration.
type Create struct {
	Spec
	Limits Limits
	Near   string // the node to prefer when several are equally suitable for a replica
}

// Adopt adds an unreplicated stream that already exists on a node to the meta state.
type Adopt struct {
	Spec
	Node string
}

// Update changes a stream's configuration, and adjusts its replicas to match. If Config.Replicas is
// 0, the number of replicas stays the same.
type Update struct {
	Account string
	Config  api.StreamConfig
	Limits  Limits
	Leader  string // the node that leads the stream; it keeps its replica when the stream is scaled down
}

// Grow sets [Stream.Grows] for a stream with one replica that edges depend on.
type Grow struct {
	accounts.StreamID
	Limits Limits
}

// GrowVersion is the first [Version] in which an update to one replica sets [Stream.Sized].
const GrowVersion = 9

// Configured reports a stream's actual configuration after its leader has processed revision Rev.
type Configured struct {
	accounts.StreamID
	Rev     uint64
	Config  api.StreamConfig
	Refusal *api.Error `json:",omitempty"`
}

// Delete deletes a stream, or all of the account's if All is set.
type Delete struct {
	accounts.StreamID
	All bool `json:",omitempty"`
}

// RemovePeer moves one replica to another node.
type RemovePeer struct {
	accounts.StreamID
	Peer string
}

// Replace gives a lost replica a new id on the same node. If Old is 0, the command instead reports
// that the node has a copy of the stream that the state does not list.
type Replace struct {
	accounts.StreamID
	Old, New multiraft.ReplicaID
}

// Settle reports that a stream's Raft group now has exactly the replicas that revision Rev assigned
// to it.
type Settle struct {
	accounts.StreamID
	Rev uint64
}

// Recover founds a new group on one node's copy of a stream. It adds the stream to the state if
// necessary.
type Recover struct {
	Spec
	Node  string
	Group multiraft.ID // the Raft group that the node's copy of the stream belongs to, if any
}

// Result is the outcome of a command.
type Result struct {
	Err *api.Error `json:",omitempty"`
	// Skipped means that a member does not support the command's version. The command must be
	// proposed again.
	Skipped bool `json:"-"`
	// Stale means that the command had no effect, because the state had changed since the command
	// was made.
	Stale   bool                `json:",omitempty"`
	Created bool                `json:",omitempty"`
	Replica multiraft.ReplicaID `json:",omitempty"` // after Admit, the id of the admitted node's replica of the meta group
	Moved   int                 `json:",omitempty"` // the number of replicas that Rebalance has moved
	Rev     uint64
}
