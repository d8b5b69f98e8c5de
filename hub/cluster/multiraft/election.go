package multiraft

import (
	"slices"

	"go.etcd.io/raft/v3"
)

// turnTicks is the delay, in ticks, between the campaigns of two voters. After they lose their
// leader, the voters campaign one after another.
const turnTicks = 3

// election holds the state that lets a group replace its leader faster than Raft's election timeout
// would. That timeout remains as the fallback.
type election struct {
	leaderHeard                 int64 // the tick at which the leader was last heard; all times in this struct are ticks
	campaignFrom, campaignUntil int64
	doubted                     bool // another member has started a pre-vote, although this replica is the leader

	successor ReplicaID // the replica that the leadership is being handed over to, or 0
	passed    bool      // raft's TransferLeader has been called for the hand-over in progress
	passBegan int64
	passAfter int64 // a failed hand-over is not retried before this tick
}

// These values rank how unsuitable (reluctant) a replica is as leader. A replica with a lower value
// is preferred.
const (
	willing = iota
	strained
	leaving
	hung
	unfit
)

func reluctance(unable bool, condition uint32) int {
	switch {
	case unable:
		return unfit
	case condition&nodeLeaving != 0:
		return leaving
	case condition&(nodeFull|nodeSlow) != 0:
		return strained
	}
	return willing
}

func (g *Group) reluctance() int {
	r := reluctance(g.unable(), g.h.peers.own.Load())
	switch {
	case g.stall.ticks() >= hangTicks || g.full():
		return max(r, hung)
	case g.refusing > refusalTicks:
		return max(r, strained)
	}
	return r
}

// Campaign asks for votes if the group has no leader.
func (g *Group) Campaign() {
	g.do(func() {
		if g.raft != nil && g.lead == 0 {
			g.campaignIn(0)
		}
	})
}

// firstElection starts a campaign at startup if this replica is the first voter of a new group, the
// only voter, or was the last candidate.
func (g *Group) firstElection() {
	voters, hard := g.conf().Voters, g.store.hard
	listedFirst := len(voters) > 0 && voters[0] == uint64(g.self)
	newGroup := hard.term == firstTerm(g.id, len(voters), g.store.base.index)
	first := listedFirst && (newGroup || len(voters) == 1)
	if (first || hard.vote == uint64(g.self)) && g.damage == nil {
		g.campaignIn(0)
	}
}

// campaignIn makes the replica campaign for leadership after a delay, and again at each tick until
// the term changes. The retries are needed because a member that still trusts the old leader
// ignores the vote request.
func (g *Group) campaignIn(ticks int64) {
	g.campaignFrom = g.h.now.Load() + ticks
	g.campaignUntil = g.campaignFrom + electionTicks
	if ticks == 0 {
		g.campaign()
	}
}

func (g *Group) campaign() {
	if g.role != raft.StateCandidate {
		_ = g.raft.Campaign() // never fails
	}
}

func (g *Group) tickElection(now int64) {
	switch {
	case g.lead != 0:
		if g.leaderMissed(now) {
			g.missLeader()
		}
	case len(g.unsynced)+len(g.unwritten) > 0:
		// The election timer stops while a vote is being synced. Otherwise slow disks would never
		// finish an election.
	case g.campaignFrom <= now && now < g.campaignUntil:
		g.campaign()
	case g.reluctance() == willing || now%3 == 0:
		g.raft.Tick()
	}
}

func (g *Group) leaderMissed(now int64) bool {
	return now-g.leaderHeard > idleBeatTicks+electionTicks || g.h.peers.get(g.lead.Node()).missed()
}

// NodeDown reports that the connections to a node have closed. The groups that it led start an
// election at once.
func (h *Host) NodeDown(node NodeID) {
	h.peers.get(node).silence.Add(missTicks + 1)
	for _, g := range h.all() {
		g.drive(func() {
			if g.role == raft.StateFollower && g.lead != 0 && g.lead.Node() == node {
				g.missLeader()
			}
		})
	}
	h.flush()
}

// missLeader forgets the leader, and schedules this replica's campaign. The voters campaign one
// after another: those best able to lead first, then by id. The ids are random, which spreads the
// leaders over the nodes.
func (g *Group) missLeader() {
	turn, own := int64(0), g.reluctance()
	for _, m := range g.others {
		if m.id == g.lead || m.peer.missed() || !slices.Contains(g.conf().Voters, uint64(m.id)) {
			continue
		}
		if r := reluctance(false, m.peer.condition.Load()); r < own || r == own && m.id < g.self {
			turn++
		}
	}
	_ = g.raft.ForgetLeader() // never fails
	g.campaignIn(turn * turnTicks)
}

// stepPreVote responds to a pre-vote request. If the candidate's log is older than this replica's,
// this replica campaigns itself, even if it cannot serve clients. If it wins and cannot serve, it
// replicates its entries and then hands the leadership over.
func (g *Group) stepPreVote(m *message) {
	_ = g.raft.Step(&m.raft) // never fails
	g.doubted = g.role == raft.StateLeader
	if g.lead != 0 || m.term <= g.term || g.member(ReplicaID(m.from)) == nil {
		return
	}
	last := g.store.id(g.store.last())
	if last.term > m.logTerm || last.term == m.logTerm && last.index > m.index {
		g.campaignIn(0)
	} else if g.role == raft.StateFollower {
		g.campaignUntil = 0
	}
}
