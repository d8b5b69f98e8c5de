package group

import pb "go.etcd.io/raft/v3/raftpb"

const (
	freshTicks = 10 // a replica has caught up when it reaches a commit index that is at most this old
	lagTicks   = 50 // it lags when it has not reached a commit index that is this old
	aloneTicks = 30 // it also lags when it has had no leader for this long
	// oldBeats is the number of heartbeats without a commit hint after which the leader is assumed
	// to have no entries to send.
	oldBeats = 3
)

// catchUp tracks whether a replica has reached its leader's commit index. Under load that index
// never stops rising, so the replica compares itself with an earlier value.
type catchUp struct {
	reached bool
	ever    bool   // reached has been true
	newest  uint64 // the highest commit index that a leader has sent
	goal    uint64 // an earlier value of newest, or 0
	beats   int
	// The ticks at which goal was set, and at which a leader was last heard.
	goalSet, heard int64
}

// observe records a leader's message.
func (c *catchUp) observe(m *message, now int64) {
	c.heard, c.newest = now, max(c.newest, m.commit)
	if m.kind == pb.MsgHeartbeat {
		// A heartbeat's commit index is capped at the follower's match index. The hint has the
		// leader's real one, except from older versions.
		if c.newest = max(c.newest, m.hint); m.hint == 0 && c.beats < oldBeats {
			c.beats++
			return
		}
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
		c.reached, c.goal, c.beats = false, 0, 0
	case c.goal == 0:
	case g.applied >= c.goal:
		c.reached, c.goal = c.reached || now-c.goalSet <= freshTicks || g.applied >= c.newest, 0
	case now-c.goalSet > lagTicks:
		c.reached = false
	}
	g.catchUp.ever = g.catchUp.ever || g.catchUp.reached
}
