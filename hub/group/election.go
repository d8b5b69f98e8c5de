package group

import (
	"slices"

	"go.etcd.io/raft/v3"
)

// turnTicks separates the campaigns of members that miss their leader.
const turnTicks = 3

// election shortens the time without a leader. Raft's own timeouts remain as the fallback.
type election struct {
	leaderHeard                 int64 // ticks, like all times here
	campaignFrom, campaignUntil int64
	doubted                     bool // a member misses this leader

	successor ReplicaID // of a running hand-over
	passed    bool      // raft knows of it
	passBegan int64
	passAfter int64 // a failed hand-over is not repeated before
}

// The degrees of a replica's reluctance to lead.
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

// firstElection lets a founder, a sole voter or the last candidate campaign at the start.
func (g *Group) firstElection() {
	voters, hard := g.conf().Voters, g.store.hard
	first := len(voters) > 0 && voters[0] == uint64(g.self) && (hard.term == 1 || len(voters) == 1)
	if (first || hard.vote == uint64(g.self)) && g.damage == nil {
		g.campaignIn(0)
	}
}

// campaignIn campaigns after a delay, and again with each tick until the term changes: a member
// that still trusts the leader does not answer.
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
		// Time stands still while a vote is synced, or slow disks would never finish an election.
	case g.campaignFrom <= now && now < g.campaignUntil:
		g.campaign()
	case g.reluctance() == willing || now%3 == 0:
		g.raft.Tick()
	}
}

func (g *Group) leaderMissed(now int64) bool {
	return now-g.leaderHeard > idleBeatTicks+electionTicks || g.h.peers.get(g.lead.Node()).missed()
}

// NodeDown says that the connections to a node have closed. The groups that it led elect at once.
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

// missLeader lets the remaining voters campaign in turn. Their random ids spread the leaders.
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

// stepPreVote answers a candidate. A member that refuses it for an older log campaigns itself, even
// if it cannot serve: it then passes on its entries and hands over.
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
