package multiraft

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"petiole/storage/vfs"
)

// ID names a group in the whole cluster. It is never 0.
type ID uint64

// Meta is the group that holds the cluster's own state.
const Meta ID = 1

// IsMeta reports whether the id is Meta, or is in the range of recovered meta groups.
func (id ID) IsMeta() bool { return id < 1<<32 }

// NodeID is the number that identifies a node within its cluster.
type NodeID uint16

// ReplicaID identifies one incarnation of a group's replica. It consists of a random number and the
// node's number.
type ReplicaID uint64

// NewReplicaID returns an unused id for a replica on a node.
func NewReplicaID(n NodeID) ReplicaID {
	var b [8]byte
	rand.Read(b[:])
	// The random part avoids 0 and the highest values, because Raft reserves those ids.
	return ReplicaID(1+binary.LittleEndian.Uint64(b[:])%(1<<48-2))<<16 | ReplicaID(n)
}

// Node returns the node that has the replica.
func (r ReplicaID) Node() NodeID { return NodeID(r) }

func (r ReplicaID) String() string { return fmt.Sprintf("%x@%d", uint64(r>>16), r.Node()) }

// Lane identifies one of the two connections that carry Raft messages between two nodes.
type Lane uint8

// Raft messages travel on these two connections.
const (
	Control Lane = iota // heartbeats, votes and acknowledgements
	Entries             // log entries; [Host.Receive] blocks while too many bytes wait for a sync
)

// MaxCommand is the maximum size of a command, and MaxFrame is the maximum size of a frame, both in
// bytes.
const (
	MaxCommand = 72 << 20
	MaxFrame   = 76 << 20
)

// Transport connects the hosts. It may lose frames, but must not corrupt them.
type Transport interface {
	// Send copies a frame for the other node's [Host.Receive], or drops it. It is called with locks
	// held, and must neither block nor call a host.
	Send(to NodeID, lane Lane, frame []byte)
	// Dial connects to the other node's [Host.ServeSnapshot]. The connection should outlast a pause of
	// either node, because the hosts end it themselves.
	Dial(ctx context.Context, to NodeID) (net.Conn, error)
}

// RestoredFile is the name of a marker file in Options.Dir. Its presence means that the files come
// from a backup. The replicas have then forgotten the votes and acknowledgements that they gave
// after the backup, so Open marks them as lost, and removes the marker file.
const RestoredFile = "restored"

// Options configures a host. FS, Dir and Transport are required.
type Options struct {
	FS        vfs.FS
	Dir       string // the host keeps its files in Dir/log and Dir/archive
	Transport Transport
	Log       *slog.Logger
	// OnFail is called once, on a goroutine of its own, when a write or sync has failed.
	OnFail func(error)
	// OnChange is called when a group's leader, members or health have changed. All calls are made
	// on one goroutine, without locks held. The callback may call [Group.Status], and should not
	// block.
	OnChange func(ID)
	// Budget is the size in bytes that the shared log should stay below. The default is 128 MiB.
	Budget int64
	// SegmentSize is the length of the log's files. The default is an eighth of Budget.
	SegmentSize int64
	// KeepFree is the number of bytes that the log leaves free on the file system. Only the log's
	// emergency reserve may use that space.
	KeepFree int64
	// Full reports whether the state machines lack disk space. The function may be nil, and must
	// not block.
	Full func() bool
	// OnRollback is called when a leader knows of entries that this node has synced and then lost.
	// That replica is already marked as lost; call [Host.MarkAllLost] for the others. OnRollback is
	// optional, and is called without locks held.
	OnRollback func(evidence string)
}

var (
	// ErrClosed means that the host is closed or the replica is removed.
	ErrClosed = errors.New("the replica is closed")
	// ErrExists means that the node has another replica of the group.
	ErrExists = errors.New("this node has another replica of the group")
	// ErrNotFound means that the node has no replica of the group.
	ErrNotFound = errors.New("this node has no replica of the group")
	// ErrNoSuccessor means that no suitable replica took over the leadership.
	ErrNoSuccessor = errors.New("no other replica is ready to lead")
)

// Known describes one of the replicas that this node has.
type Known struct {
	Group   ID
	Replica ReplicaID
	Lost    bool
}

// Status is a replica's view of its group.
type Status struct {
	Self    ReplicaID
	Term    uint64
	Leader  ReplicaID // 0 if unknown
	Serving bool      // this replica leads, and its state machine has taken over (Machine.Lead has returned)
	Last    uint64    // index of the last entry
	// LastTerm is the term of the last log entry. It is 0 if the state machine is ahead of the log.
	LastTerm uint64
	Commit   uint64
	Applied  uint64
	// CaughtUp means that the replica has applied its leader's commit index, and has kept up since.
	// A short election does not reset it.
	CaughtUp bool
	// EverCaughtUp means that CaughtUp has been true at some time since the process started.
	EverCaughtUp bool
	// Full means that the replica lags because it has reached its storage limit ([Quota]).
	Full bool
	// SnapshotError says why the replica cannot get the snapshot that it needs, and what to do.
	SnapshotError string `json:",omitempty"`
	// Essential means that every majority includes this replica, so it has all committed entries.
	Essential bool
	// Lost means that the replica has lost log records. It takes no part in Raft until [Host.Join]
	// replaces it.
	Lost bool
	// Restored means that the replica is lost because its node was restored from a backup or an
	// older disk.
	Restored bool
	// Diverged means that the replica is lost because it has committed entries that its leader
	// lacks. It may have the only copy of them.
	Diverged bool
	// Damaged means that the state machine has no usable state and waits for a snapshot, as it also
	// does after Join. The replica votes, but serves no clients.
	Damaged bool
	Cause   string // why the replica is lost or damaged
	// Fetching means that a snapshot or a backfill is being requested, downloaded or installed.
	Fetching bool `json:",omitempty"`
	// Copy is the progress of that transfer, once it has begun.
	Copy Progress `json:",omitzero"`
	// Behind is for how long CaughtUp has been false.
	Behind time.Duration `json:",omitempty"`
	// Changing means that the group has learners or a joint configuration, or that this leader has
	// not yet completed [Group.SetMembers].
	Changing bool
	// Entering means that the joint configuration which makes this replica a voter has not ended. Until
	// then, the group still needs a majority of its former voters.
	Entering bool
	Members  []Member // sorted by id; empty between Join and the first snapshot
}

// Progress counts the bytes of a transfer. Total is an estimate.
type Progress struct{ Done, Total int64 }

// Member describes a replica in a [Status]. On a follower only Replica and Voter are meaningful.
type Member struct {
	Replica   ReplicaID
	Voter     bool
	Match     uint64    // the member's log is known to match the leader's up to and including this index
	LastHeard time.Time // when the leader last heard from the member; zero if never
	Current   bool      // the member responds, is healthy and keeps up with the leader
	Lost      bool
	Diverged  bool
	Damaged   bool // the member waits for a snapshot, because of damage or as part of an ordinary catch-up
}

// Health describes the host's disk.
type Health struct {
	Full         bool // the log or the state machines lack disk space
	Slow         bool // a recent sync took more than a second
	LogBytes     int64
	ArchiveBytes int64 // the entries that are kept for lagging replicas of other nodes
	Syncs        uint64
}
