package admin

import (
	"cmp"
	"time"

	"petiole/internal/nats/access/accounts"
)

// Replication describes the replicated state of a cluster as one node sees it.
type Replication struct {
	// Founded is false until this node has founded or joined a cluster.
	Founded bool `json:"founded"`
	// Protocol is the version of the cluster protocol in force.
	Protocol int      `json:"protocol"`
	Members  []Member `json:"members"` // sorted by name; includes this node
	// Meta is the group that replicates the list of nodes and streams.
	Meta    Group   `json:"meta"`
	Streams []Group `json:"streams"` // sorted by account and name; includes unreplicated streams
	// Moves lists the streams that move from or to this cluster.
	Moves []Move `json:"moves,omitempty"`
	// Log is this node's log, which all its replicas share.
	Log ReplicaLog `json:"log"`
	// Troubles lists the problems, severe ones first.
	Troubles []Trouble `json:"troubles,omitempty"`
}

// Move describes a stream's running move between clusters.
type Move struct {
	Account string `json:"account,omitempty"` // empty for the global account
	Name    string `json:"name"`
	From    string `json:"from"`
	To      string `json:"to"`
	Stage   string `json:"stage"`
	Copied  uint64 `json:"copied"` // an estimate for the slowest copy
	Bytes   uint64 `json:"bytes"`
}

// The stages of a [Move].
const (
	MoveWaiting = "waiting"
	MoveCopying = "copying"
	MoveHalted  = "handing over"
)

// ReplicaLog describes a node's replicated log.
type ReplicaLog struct {
	Bytes int64  `json:"bytes"`
	Syncs uint64 `json:"syncs"` // number of syncs since the node started
	// ArchiveBytes is the size of the older entries that the node keeps for lagging replicas.
	ArchiveBytes int64 `json:"archive_bytes,omitempty"`
}

// Member is a node that stores streams.
type Member struct {
	Name     string   `json:"name"`
	Online   bool     `json:"online"`
	Protocol int      `json:"protocol"` // the highest version that the node supports
	Draining bool     `json:"draining,omitempty"`
	Tags     []string `json:"tags,omitempty"`
	Replicas int      `json:"replicas"` // number of streams that the node stores
	Leads    int      `json:"leads"`    // number of streams that the node leads
}

// Group describes the replicas of a stream, or of the cluster's metadata.
type Group struct {
	Account  string    `json:"account,omitempty"` // empty for the global account
	Name     string    `json:"name,omitempty"`
	Leader   string    `json:"leader,omitempty"` // the leader's node; empty if there is no leader
	Term     uint64    `json:"term,omitempty"`
	Commit   uint64    `json:"commit,omitempty"` // the last committed log index
	Wanted   int       `json:"wanted"`           // the configured number of replicas
	Voters   int       `json:"voters,omitempty"` // size of the Raft voter set, including replaced replicas not yet removed; 0 if unknown
	Replicas []Replica `json:"replicas"`         // sorted by node; includes the leader
}

// Label names the stream, with its account if it has one.
func (g *Group) Label() string {
	if g.Name == "" {
		return "(metadata)"
	}
	return accounts.Label(g.Account, g.Name)
}

// Current counts the voting replicas that are up to date.
func (g *Group) Current() (n int) {
	for _, r := range g.Replicas {
		if r.State == ReplicaCurrent && !r.Learner {
			n++
		}
	}
	return n
}

// HasQuorum reports whether a majority of the voters is known to be connected and undamaged.
func (g *Group) HasQuorum() bool {
	sound := 0
	for _, r := range g.Replicas {
		if r.Index > 0 && !r.Learner && (r.State == ReplicaCurrent || r.State == ReplicaBehind) {
			sound++
		}
	}
	return sound > cmp.Or(g.Voters, len(g.Replicas))/2
}

// Replica is one node's replica of a stream, or of the cluster's metadata.
type Replica struct {
	Node    string       `json:"node"`
	State   ReplicaState `json:"state"`
	Learner bool         `json:"learner,omitempty"` // the replica does not vote
	Silent  bool         `json:"silent,omitempty"`  // its node is connected but has not answered
	Index   uint64       `json:"index"`             // the last log index that the replica is known to have
	// LastTerm is the Raft term of the log entry at Index. It is reported only while the group has
	// no leader, and is 0 if unknown.
	LastTerm uint64        `json:"last_term,omitempty"`
	Lag      uint64        `json:"lag"`                 // committed entries that the replica lacks
	Active   time.Duration `json:"active_ns,omitempty"` // time since the leader last heard from the replica
	// Copied and CopyBytes are the progress and the estimated size of a running copy from another node.
	Copied    uint64 `json:"copied,omitempty"`
	CopyBytes uint64 `json:"copy_bytes,omitempty"`
}

// Compare ranks two replicas by how recent their logs are, as a Raft election does: by the term of
// the last entry, then by its index. The term comes first because a longer log of an older term
// ends in entries that were never committed. If a term is unknown, the index decides.
//
// A diverged replica ranks last. It is the only kind that keeps its files when the stream is
// recovered from another replica, so passing it over destroys nothing.
func (r Replica) Compare(o Replica) int {
	switch diverged := r.State == ReplicaDiverged; {
	case r.Index == 0 || o.Index == 0:
	case diverged && o.State != ReplicaDiverged:
		return -1
	case !diverged && o.State == ReplicaDiverged:
		return 1
	case r.LastTerm != 0 && o.LastTerm != 0 && r.LastTerm != o.LastTerm:
		return cmp.Compare(r.LastTerm, o.LastTerm)
	}
	return cmp.Compare(r.Index, o.Index)
}

// ReplicaState is the health of a replica. It shows whether the replica could take over as leader.
type ReplicaState string

// States of a replica.
const (
	ReplicaCurrent ReplicaState = "current"
	ReplicaBehind  ReplicaState = "behind"
	ReplicaOffline ReplicaState = "offline" // its node is not connected
	ReplicaDamaged ReplicaState = "damaged" // the replica still votes, and is fetching a snapshot to repair itself
	ReplicaLost    ReplicaState = "lost"    // the replica will never vote again, and the cluster replaces it
	// ReplicaDiverged means that the replica has committed entries that its leader lacks. Such a
	// replica stops, and keeps its files.
	ReplicaDiverged ReplicaState = "diverged"
	ReplicaUnknown  ReplicaState = "unknown" // neither its node nor its leader has answered
)
