// Package replication is the contract between a replicated log and the state machine that it
// drives. The engine implements [Machine] and the hub implements [Log], so the edge links no
// consensus code.
//
//	Log.Propose ──► entry, synced on a majority ──► Machine.Apply, on every replica
//
// An index names the same entry on all replicas. A machine's state depends only on the entries up
// to its index, so a snapshot of one replica fits every other.
package replication

import (
	"context"
	"errors"
	"io"
)

var (
	// ErrNotLeader means that this replica is not the leader. The proposal was not accepted.
	ErrNotLeader = errors.New("this node does not lead the group")
	// ErrNoRoom means that no majority has free disk space. The proposal was not accepted.
	ErrNoRoom = errors.New("too many of the group's nodes have full disks")
	// ErrUnavailable means that a state machine is intact, but temporarily cannot apply entries. It
	// needs no snapshot. If this replica is the leader, it steps down. The log retries the same
	// entries once the machine is no longer Busy.
	ErrUnavailable = errors.New("the replica is unavailable for now")
)

// Entry is a committed entry. Entries of the consensus protocol itself have no commands.
type Entry struct {
	Index uint64
	// Commands are immutable, and the machine may keep them.
	Commands [][]byte
	// Tags holds each command's tag on the replica that proposed it, and is nil elsewhere.
	Tags []any
	// Backlog means that the replica is catching up after a long absence. The machine may then save less
	// often. It must not affect the state.
	Backlog bool
}

// Class selects what happens to a proposal when many entries are uncommitted or disks are full.
type Class uint8

// The classes of proposals.
const (
	Normal Class = iota // waits while too much is uncommitted; refused when disks are full
	Urgent              // waits like Normal, but may use the disks' reserve
	Lazy                // never waits, may use the reserve, and commits without a Kick
)

// Fate says what became of a proposal that this replica's Apply will not receive with its tag.
// [Machine.Lose] reports it.
type Fate uint8

// The fates of a lost proposal.
const (
	NotTaken Fate = iota // the proposal will never be applied
	Unknown              // the proposal may or may not be applied
)

// Log is one group's replicated log. Its methods are safe for concurrent use and never call the
// [Machine]. The Machine's own methods may call those methods of Log that do not wait.
type Log interface {
	// Propose submits one command, the concatenation of parts, which it copies. It fails unless
	// this replica is the leader in the given term. After success, the machine receives the tag
	// exactly once, through Apply or Lose. If a command is applied, so are all commands proposed
	// before it in the same term.
	Propose(term uint64, class Class, tag any, parts ...[]byte) error
	// Kick starts replicating the proposals. It does not wait.
	Kick()
	// Commit waits until every earlier proposal is applied or the leadership ends.
	Commit() error
	// Backlog counts the proposals that are not applied yet.
	Backlog() uint64
	// Read calls done once a majority has confirmed this leader and the machine has applied every
	// entry committed before the call. Otherwise it calls done with ErrNotLeader. Read does not
	// block, and done must not block. The callbacks run in the order of the calls of Read.
	Read(done func(error))
	// Damaged tells the log that the machine's state is damaged and must be replaced from a
	// snapshot. It does not wait.
	Damaged(cause error)
	// Unavailable tells the log that the machine temporarily cannot work, as if Apply had returned
	// ErrUnavailable. It does not wait.
	Unavailable()
	// Erase waits until no trace of the entries up to and including index remains on this node's
	// disk. The machine must have saved its state at least up to that index.
	Erase(ctx context.Context, index uint64) error
}

// Machine is the state of one replica. Apply, Lose, Lead, Follow and [Snapshot.Install] are called
// one at a time, and must not wait for the log. The other methods may be called at any time.
type Machine interface {
	// Applied returns the index of the last entry that the state reflects. That is 0 for a new
	// machine, and the value of Saved after a restart. An error means that the state is damaged or
	// missing, and needs a snapshot.
	Applied() (uint64, error)
	// Apply applies consecutive entries that follow the index from Applied. Even if it fails, the
	// machine is responsible for the tags of all these entries. After an error the machine gets no
	// entries until a snapshot is installed. The exception is ErrUnavailable, which means that none
	// of the entries was applied.
	Apply([]Entry) error
	// Busy reports whether the machine has too much unsaved state, or is unavailable. The log does
	// not call Apply while the machine is busy.
	Busy() bool
	// Lose hands back the tag of a proposal that Apply will not receive.
	Lose(tag any, fate Fate)

	// Lead tells the machine that this replica is now the leader, and should handle clients. The
	// machine has applied all entries of earlier terms.
	Lead(term uint64)
	// Follow tells the machine that this replica is no longer the leader, and must stop handling
	// clients. It is called between any two calls of Lead, and before Install.
	Follow()

	// Saved returns the index through which the state survives a power cut. It need not advance for
	// entries without commands, so that an election costs no checkpoint.
	Saved() uint64
	// Save makes the applied state durable, so that the log can be trimmed. It may take long.
	Save() error

	// Ship writes a snapshot while entries continue to be applied, and returns its index. That is
	// at least the index of the last entry with commands that was applied before the call. The
	// snapshot marks its own end. Ship and Receive may exchange messages on conn, to omit data that
	// the receiver has.
	Ship(ctx context.Context, conn io.ReadWriter) (index uint64, err error)
	// Receive verifies a snapshot and syncs it next to the current state. A restart discards it.
	// The error is ENOSPC if the disk cannot spare the space.
	Receive(ctx context.Context, conn io.ReadWriter) (Snapshot, error)
}

// Pauser is a [Machine] whose leader performs some actions at once, without waiting for the
// proposals that record them to commit. A leadership transfer pauses such a machine first, so that
// the new leader learns of all its actions. The log calls these methods between Lead and Follow,
// never concurrently with Apply. They must not wait for the log.
type Pauser interface {
	// Pause stops the machine from acting before its proposals commit. The new leader will receive
	// all proposals made before Pause.
	Pause()
	// Resume ends the pause after a failed transfer. Follow ends it too.
	Resume()
}

// Sizer is a [Machine] whose state may be large. The log keeps old entries for a lagging replica of such
// a machine, while they are cheaper than a snapshot. These methods may be called at any time, even after
// the log has closed.
type Sizer interface {
	// Size returns the approximate size of the state in bytes.
	Size() int64
	// Received returns the bytes that a running Receive has stored, and an estimate of all. Both are 0
	// if none runs. It is called with locks held, and must not block.
	Received() (done, total int64)
}

// Snapshot is a received state that is not in use yet.
type Snapshot interface {
	// Index returns the snapshot's log index, which [Machine.Ship] returned on the sender.
	Index() uint64
	// Install replaces the machine's state, atomically and durably.
	Install() error
	// Discard removes the snapshot.
	Discard() error
}
