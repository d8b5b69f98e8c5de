// Package meta is the replicated state of a cluster: its nodes, its streams, the placement of their
// replicas, and a small key-value store.
//
// The [Machine] is deterministic. Commands carry all outside inputs: a random seed, the time,
// limits, and which nodes are online. Each command yields a new immutable [State].
//
// The state is the desired state, and package cluster reconciles each node with it:
//
//	Create, Update, Drain … ─► Stream.Replicas ─► the stream's leader changes its group
//	                                                            │
//	CopyRemoved ◄─ files are removed ◄─── Tombstone ◄─ Settle ◄─┘
package meta

import (
	"encoding/binary"
	"encoding/hex"
	"iter"
	"slices"
	"strings"
	"time"

	"petiole/hub/cluster/multiraft"
	"petiole/internal/base/treap"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

// State is the cluster's state after some command: its nodes, its streams, where their replicas are, and the values that
// other packages keep in it. The zero value is the state before the first command.
//
// It is immutable: nothing reachable from it may be changed. So readers need no lock, and may keep one. Nodes with the
// same Index have the same state. A node's state may be behind the leader's, so a command that depends on an entry names
// the revision that it has seen.
//
// Only the [Machine] makes a new State, from a command that the meta group has committed.
type State struct {
	// Index is the log index of the last command.
	Index uint64
	// Rev is the state's revision, which is the number of commands applied so far. All other
	// revisions in the state are earlier values of Rev.
	Rev uint64
	// Version is the cluster's protocol version: the highest version of any command so far. Every
	// member supports at least this version.
	Version int
	Nodes   []*Node  // sorted by name
	Removed []string // the identities of removed nodes, which may never join again
	// Recovered is the first revision after the last recovery of the meta group, or 0. That
	// recovery may have lost commands, so entries from earlier revisions may be outdated.
	Recovered uint64 `json:",omitempty"`

	streams    *treap.Map[*Stream]
	tombstones *treap.Map[*Tombstone]
	moves      *treap.Map[*Move]
	values     *treap.Map[Value]
	results    recent[*Result] // the results of recent commands, by command ID
	deleted    recent[bool]    // the UIDs of deleted streams, in hex

	// These usage totals are computed from the field streams.
	accounts *treap.Map[load]
	loads    *treap.Map[load] // the usage totals of each node
}

// Profile is a node's description of itself.
type Profile struct {
	Name     string
	Identity string   // a random ID, saved in the node's store
	Version  int      // the highest protocol version that the node supports
	Tags     []string `json:",omitempty"`
	// MaxMemory and MaxStore are the server's limits. 0 is no limit.
	MaxMemory, MaxStore int64
	// MaxHAAssets is the most replicated streams that the node may have. 0 means no limit.
	MaxHAAssets int `json:",omitempty"`
}

// Equal reports whether two profiles are equal.
func (p *Profile) Equal(o *Profile) bool {
	return p.Name == o.Name && p.Identity == o.Identity && p.Version == o.Version &&
		slices.Equal(p.Tags, o.Tags) && p.MaxMemory == o.MaxMemory && p.MaxStore == o.MaxStore && p.MaxHAAssets == o.MaxHAAssets
}

// Node is a member of the cluster.
type Node struct {
	Profile
	// Replica is the id of the node's replica of the meta group, and Group is the ID of that group.
	// The replica's id includes the node's number.
	Replica multiraft.ReplicaID
	Group   multiraft.ID
	// Since is the revision at which the node got its current replica of the meta group. As long as
	// the node still has that replica, it cannot have lost a stream's replica unnoticed since that
	// revision.
	Since uint64
	// A draining node gives up replicas and leaderships if other nodes can take them. A leaving
	// node gives them up in any case, and is then removed.
	Draining, Leaving bool `json:",omitempty"`
}

// Number returns the node's number.
func (n *Node) Number() multiraft.NodeID { return n.Replica.Node() }

// Accepts reports whether the node accepts new replicas and leaderships. n may be nil.
func (n *Node) Accepts() bool { return n != nil && !n.Draining && !n.Leaving }

func pathOf(k accounts.StreamID) string { return k.Account + "\x00" + k.Name }

// Spec describes a stream apart from its replicas.
type Spec struct {
	Account string
	Config  api.StreamConfig
	UID     [16]byte
	Created time.Time
}

// Key returns the stream's account and name.
func (s *Spec) Key() accounts.StreamID {
	return accounts.StreamID{Account: s.Account, Name: s.Config.Name}
}

// Preferred returns the node that the stream's placement prefers, or "".
func (s *Spec) Preferred() string {
	if p := s.Config.Placement; p != nil {
		return p.Preferred
	}
	return ""
}

// Stream is a stream and its replicas.
type Stream struct {
	Spec
	// Initial is the configuration with which the stream's Raft log begins, if Config has changed
	// since.
	Initial *api.StreamConfig `json:",omitempty"`
	// ConfigRev is the revision at which Config was set. Pending means that the stream's leader has
	// not applied Config yet. Refusal is set if the leader has refused to apply it.
	ConfigRev uint64
	Pending   bool       `json:",omitempty"`
	Refusal   *api.Error `json:",omitempty"`
	// Grows means that the stream is scaled to three replicas once there are enough nodes.
	Grows bool `json:",omitempty"`
	// Sized means that the command Grow has been applied, or that a client has lowered the replicas to one.
	Sized bool `json:",omitempty"`

	// Group is the ID of the stream's Raft group. It is 0 for an unreplicated (local) stream, which
	// has one replica and no Raft group.
	Group multiraft.ID
	// Founders are the Raft group's first voters. Each starts from its node's copy of the stream.
	// That copy may be missing only if Blank is set, which means that the stream starts empty.
	Founders []multiraft.ReplicaID `json:",omitempty"`
	Blank    bool                  `json:",omitempty"`
	// FoundedAt is set if the founders start from copies of another cluster's replicas. It is their log index.
	FoundedAt uint64 `json:",omitempty"`
	// Moves is the number of the stream's last completed move between clusters, or 0.
	Moves uint64 `json:",omitempty"`
	// Replicas has at most one entry for each node. The first entry is the intended leader.
	Replicas []Replica
	// MembersRev is the revision at which Replicas last changed. Settled means that those replicas
	// have become the Raft group's voters, or that an unreplicated stream has been created.
	MembersRev uint64
	Settled    bool
}

// Replica is a node's copy of a stream.
type Replica struct {
	Node string
	ID   multiraft.ReplicaID
	Born uint64 // the revision of the state at which the replica got its ID
	// Leaving means that the replica is to be removed, but may still vote.
	Leaving bool `json:",omitempty"`
}

// On returns the stream's replica on a node, or nil.
func (s *Stream) On(node string) *Replica {
	for i := range s.Replicas {
		if s.Replicas[i].Node == node {
			return &s.Replicas[i]
		}
	}
	return nil
}

// Nodes returns the nodes of the stream's replicas, except for replicas that are being removed.
func (s *Stream) Nodes() (names []string) {
	for _, r := range s.Replicas {
		if !r.Leaving {
			names = append(names, r.Node)
		}
	}
	return names
}

// Voters returns the ids of the stream's replicas, except for those that are being removed.
func (s *Stream) Voters() (ids []multiraft.ReplicaID) {
	for _, r := range s.Replicas {
		if !r.Leaving {
			ids = append(ids, r.ID)
		}
	}
	return ids
}

func (s *Stream) clone() *Stream {
	c := *s
	c.Replicas = slices.Clone(s.Replicas)
	return &c
}

// A stream's Raft group ID consists of a marker bit, 46 bits of the stream's UID, and a generation
// number that each recovery increments. So a node can match its Raft logs to its streams without
// any meta state.
const (
	streamBit      multiraft.ID = 1 << 62
	generationMask multiraft.ID = 1<<16 - 1
)

// FamilyOf returns the "family" of the stream with this UID. That is its Raft group ID without the
// generation number, so it stays the same when a recovery gives the stream a new group.
func FamilyOf(uid [16]byte) multiraft.ID {
	return streamBit | multiraft.ID(binary.BigEndian.Uint64(uid[:])>>2)&^generationMask
}

// Family returns a Raft group ID without its generation number; see [FamilyOf]. For every meta
// group, recovered or not, it returns [multiraft.Meta].
func Family(id multiraft.ID) multiraft.ID {
	if id.IsMeta() {
		return multiraft.Meta
	}
	return id &^ generationMask
}

// NextMetaGroup returns the ID of the new meta group that node n creates when it recovers the meta
// group with the given id. If a cluster has two meta groups, the one with the higher ID wins.
func NextMetaGroup(id multiraft.ID, n multiraft.NodeID) multiraft.ID {
	return (id | generationMask) + 1 + multiraft.ID(n)
}

// Tombstone tells a node to remove its copy of a stream.
type Tombstone struct {
	Node string
	accounts.StreamID
	UID     [16]byte
	Rev     uint64
	Deleted bool      // the whole stream is deleted, not only this replica
	Created time.Time // when the stream was created
}

func (t *Tombstone) path() string {
	return t.Node + "\x00" + pathOf(t.StreamID) + "\x00" + string(t.UID[:])
}

// Node returns the member of that name, or nil.
func (s *State) Node(name string) *Node {
	if i, ok := s.findNode(name); ok {
		return s.Nodes[i]
	}
	return nil
}

func (s *State) findNode(name string) (int, bool) {
	return slices.BinarySearchFunc(s.Nodes, name, func(n *Node, name string) int { return strings.Compare(n.Name, name) })
}

// Peer returns the member with that identity or name, or nil.
func (s *State) Peer(peer string) *Node {
	for _, n := range s.Nodes {
		if n.Identity == peer {
			return n
		}
	}
	return s.Node(peer)
}

// Numbered returns the member with that number, or nil.
func (s *State) Numbered(number multiraft.NodeID) *Node {
	for _, n := range s.Nodes {
		if n.Number() == number {
			return n
		}
	}
	return nil
}

// Voters returns the ids of the replicas that the meta group with this ID should have as voters.
func (s *State) Voters(id multiraft.ID) (ids []multiraft.ReplicaID) {
	for _, n := range s.Nodes {
		if n.Group == id {
			ids = append(ids, n.Replica)
		}
	}
	return ids
}

// Stream returns an account's stream, or nil.
func (s *State) Stream(account, name string) *Stream {
	return s.streams.Get(pathOf(accounts.StreamID{Account: account, Name: name}))
}

// Streams yields an account's streams, sorted by name.
func (s *State) Streams(account string) iter.Seq[*Stream] { return s.streams.Values(account + "\x00") }

// All yields all streams, sorted by account and name.
func (s *State) All() iter.Seq[*Stream] { return s.streams.Values("") }

// Deleted reports whether a stream was deleted recently.
func (s *State) Deleted(uid [16]byte) bool { return s.deleted.get(hex.EncodeToString(uid[:])) }

// Tombstones yields the pending orders for a node to remove its copies of streams.
func (s *State) Tombstones(node string) iter.Seq[*Tombstone] {
	return s.tombstones.Values(node + "\x00")
}

// TombstonesOf yields the pending orders for a node to remove its copies of streams with one name.
func (s *State) TombstonesOf(node string, k accounts.StreamID) iter.Seq[*Tombstone] {
	return s.tombstones.Values(node + "\x00" + pathOf(k) + "\x00")
}
