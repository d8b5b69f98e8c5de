package multiraft

import (
	"context"
	"errors"

	"go.etcd.io/raft/v3"
)

// Quota limits how much a replica's state machine stores. The leader checks only its own node's
// limit when it accepts a command, so each follower needs a quota too.
type Quota interface {
	// Room returns the space left. It is called with locks held, and must not block.
	Room() Room
	// Reserve reserves space for a snapshot from source, or returns an error that wraps [ErrQuota].
	// release is called with locks held.
	Reserve(ctx context.Context, source NodeID) (release func(), err error)
}

// Room describes how close a state machine is to its storage limit.
type Room struct {
	Bytes    int64 // space left; while it is negative, a follower applies no commands
	Tight    bool  // the limit is so near that the replica would soon refuse commands if it were the leader
	Refusing bool  // the node has reached its limit, and refuses new commands
}

// ErrQuota means that a snapshot would exceed a [Quota].
var ErrQuota = errors.New("the node's storage limit leaves no room for the stream")

// limiter keeps a replica within its quota. A replica without space lags, but never skips an entry.
// It continues when there is space again, or when the group's state has shrunk so that a snapshot
// fits.
type limiter struct {
	quota        Quota // nil: no limit
	room         Room
	blocked      bool  // the next committed entry cannot be applied until there is space
	refusedUntil int64 // the tick until which the replica counts as full after a refused snapshot
	refusing     int64 // for how many ticks the node has refused commands because of its storage limit
	elected      int64 // the tick at which this replica became leader
}

// Limit gives the replica a quota. Call it before [Group.Start].
func (g *Group) Limit(q Quota) { g.drive(func() { g.quota = q }) }

// full reports whether the replica lags for lack of space.
func (g *Group) full() bool { return g.blocked || g.h.now.Load() < g.refusedUntil }

// refusalTicks is how many ticks a leader at its storage limit refuses commands before it hands the
// leadership over. By then, followers with the same limit have reported that they are near it too.
const refusalTicks = 4

func (g *Group) tickRoom() {
	g.checkRoom()
	g.refusing++
	if !g.room.Refusing {
		g.refusing = 0
	}
}

// checkRoom queries the quota, and returns how many bytes of entries the state machine may apply in
// addition to one entry.
func (g *Group) checkRoom() int64 {
	if g.quota == nil {
		return maxApply
	}
	g.room, g.blocked = g.quota.Room(), false
	// A leader applies entries regardless of its quota if it is already serving clients, or if no
	// other replica has taken over. Otherwise no client could free space.
	irreplaceable := g.role == raft.StateLeader && (len(g.others) == 0 || g.h.now.Load()-g.elected > retryTicks)
	if g.leading != 0 || irreplaceable {
		return maxApply
	}
	if g.room.Bytes < 0 {
		next := g.due()
		g.blocked = len(next) > 0 && hasCommands(next[0].entry)
	}
	return min(max(g.room.Bytes, 0), maxApply)
}
