package multiraft

import pb "go.etcd.io/raft/v3/raftpb"

const (
	freshTicks = 10 // a replica has caught up when it reaches the commit index that its leader had at most this many ticks ago
	lagTicks   = 50 // a replica lags when it has not reached the commit index that its leader had this many ticks ago
	aloneTicks = 30 // a replica also lags when it has had no leader for this many ticks
)

// catchUp tracks whether a replica has reached its leader's commit index. Under load that index
// never stops rising, so the replica compares its progress with an earlier value of the index.
type catchUp struct {
	reached bool
	ever    bool   // the replica has caught up at least once
	newest  uint64 // the highest commit index that a leader has sent
	goal    uint64 // the commit index that the replica is trying to reach: an earlier value of newest, or 0
	behind  int64  // the ticks since reached was last true
	// goalSet is the tick at which goal was set. heard is the tick of the last message from a
	// leader.
	goalSet, heard int64
}

// observe records a leader's message.
func (c *catchUp) observe(m *message, now int64) {
	c.heard, c.newest = now, max(c.newest, m.commit)
	if m.kind == pb.MsgHeartbeat {
		// Raft caps a heartbeat's commit index at the follower's match index. So the leader puts
		// its real commit index into the hint field.
		c.newest = max(c.newest, m.hint)
	}
	if c.goal == 0 {
		c.goal, c.goalSet = c.newest, now
	}
}

func (g *Group) tickCatchUp(now int64) {
	switch c := &g.catchUp; {
	case g.serving != 0:
		c.reached, c.goal, c.heard = true, 0, now
	case g.raft == nil || g.damage != nil || g.fetching || now-c.heard > aloneTicks:
		c.reached, c.goal = false, 0
	case c.goal == 0:
	case g.applied >= c.goal:
		c.reached, c.goal = c.reached || now-c.goalSet <= freshTicks || g.applied >= c.newest, 0
	case now-c.goalSet > lagTicks:
		c.reached = false
	}
	g.catchUp.behind++
	if g.catchUp.reached {
		g.catchUp.ever, g.catchUp.behind = true, 0
	}
}
