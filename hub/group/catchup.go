package group

import pb "go.etcd.io/raft/v3/raftpb"

const (
	freshTicks = 10 // a replica catches up by reaching a commit that is at most so old
	lagTicks   = 50 // and falls behind if it has not reached one that is so old
	aloneTicks = 30 // or has had no leader for so long
	// oldBeats is how many beats without a commit show that the leader has no entries to send.
	oldBeats = 3
)

// catchUp follows whether a replica has reached its leader's commit. Under load that commit moves
// on all the time, so the replica measures itself against an earlier one.
type catchUp struct {
	reached bool
	ever    bool   // reached has been true
	newest  uint64 // the highest commit that a leader has named
	goal    uint64 // an earlier value of newest, or 0
	beats   int
	// Ticks.
	goalSet, heard int64
}

// observe notes a leader's message.
func (c *catchUp) observe(m *message, now int64) {
	c.heard, c.newest = now, max(c.newest, m.commit)
	if m.kind == pb.MsgHeartbeat {
		// A beat's commit ends at what the follower has. Older programs do not add their own as the hint.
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
