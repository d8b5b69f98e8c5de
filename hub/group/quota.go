package group

import (
	"context"
	"errors"

	"go.etcd.io/raft/v3"
)

// Quota bounds what a replica's machine stores. The leader checks only its own node's limit when
// it takes a command, so each follower needs one too.
type Quota interface {
	// Room is called with locks held, and must not wait.
	Room() Room
	// Reserve sets room aside for a snapshot of the source, or returns an error that wraps [ErrQuota].
	// release is called with locks held.
	Reserve(ctx context.Context, source NodeID) (release func(), err error)
}

// Room says how near a machine is to its quota.
type Room struct {
	Bytes    int64 // that it may still take; a follower applies no commands below 0
	Tight    bool  // as a leader it would soon refuse commands
	Refusing bool  // the node refuses commands
}

// ErrQuota says that a snapshot would exceed a [Quota].
var ErrQuota = errors.New("the node's storage limit leaves no room for the stream")

// limiter keeps a replica within its quota. A replica without room falls behind, and skips no entry.
// It goes on when there is room again, or when its group's state has shrunk and a snapshot fits.
type limiter struct {
	quota        Quota // nil: no limit
	room         Room
	blocked      bool  // the next entry waits for room
	refusedUntil int64 // the tick until which a refused snapshot counts
	refusing     int64 // for how many ticks the node has refused commands
	elected      int64 // the tick
}

// Limit gives the replica a quota. Call it before [Group.Start].
func (g *Group) Limit(q Quota) { g.drive(func() { g.quota = q }) }

// full reports that the replica stays behind for lack of room.
func (g *Group) full() bool { return g.blocked || g.h.now.Load() < g.refusedUntil }

// refusalTicks is how long a leader refuses commands before it hands over. Followers with the same
// limit have said so by then.
const refusalTicks = 4

func (g *Group) tickRoom() {
	g.checkRoom()
	if g.refusing++; !g.room.Refusing {
		g.refusing = 0
	}
}

// checkRoom asks the quota, and returns the weight that the machine may take beyond one entry.
func (g *Group) checkRoom() int64 {
	if g.quota == nil {
		return maxApply
	}
	g.room, g.blocked = g.quota.Room(), false
	// A leader that finds no successor has to serve, or no client could make room.
	if g.leading != 0 || g.role == raft.StateLeader && (len(g.others) == 0 || g.h.now.Load()-g.elected > retryTicks) {
		return maxApply
	}
	if g.room.Bytes < 0 {
		next := g.due()
		g.blocked = len(next) > 0 && hasCommands(next[0].entry)
	}
	return min(max(g.room.Bytes, 0), maxApply)
}
