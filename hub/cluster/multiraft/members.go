package multiraft

import (
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// markTicks is the interval at which the leader samples its commit index. A follower is current if
// it has reached the older of the last two samples.
const markTicks = 3

// membership tracks a group's members, and changes them step by step to the wanted ones.
type membership struct {
	confs       []confAt // the group's members at the log index where a replay after a restart would begin, followed by each later change
	others      []*member
	want        []uint64  // the voters that SetMembers has requested, sorted; nil if not set
	atGoal      bool      // the group's members are exactly the voters that SetMembers has requested
	confPending uint64    // the leader proposes no further membership change until the entry with this index is committed
	marks       [2]uint64 // two samples of the commit index, the older first
	everywhere  uint64    // every member's log has all entries up to this index
	revision    uint64    // a counter that increases whenever the members or their health change
}

// confAt is a Raft configuration (the group's members), and the log index from which it applies.
type confAt struct {
	index uint64
	conf  *pb.ConfState
}

// member is a replica's view of another replica.
type member struct {
	id             ReplicaID
	peer           *peer
	heard          int64 // the tick at which the member's last message arrived, or -1 if none has
	flags          uint64
	match          uint64 // raft's match index for this replica, as of the last call of readProgress
	durableCommit  uint64
	stalled, tight bool

	sent            sent
	sentAt, backoff int64 // when the last append was sent, and the delay before it may be repeated; both in ticks
}

// sent describes the last append message that was sent to a follower.
type sent struct {
	term, index uint64
	empty       bool
}

func (m *member) reluctance() int {
	r := reluctance(m.flags != 0, m.peer.condition.Load())
	if m.tight {
		return max(r, strained)
	}
	return r
}

func (m *member) diverged() bool { return m.flags&flagDiverged != 0 }

func (m *member) lastHeard(now int64) time.Time {
	if m.heard < 0 {
		return time.Time{}
	}
	return time.Now().Add(-time.Duration(now-m.heard) * tickInterval)
}

func newConf(voters ...ReplicaID) *pb.ConfState {
	c := &pb.ConfState{AutoLeave: new(false)}
	for _, id := range voters {
		c.Voters = append(c.Voters, uint64(id))
	}
	return c
}

// members returns the sorted ids of voters and learners.
func members(c *pb.ConfState) []uint64 {
	ids := slices.Concat(c.Voters, c.VotersOutgoing, c.Learners)
	slices.Sort(ids)
	return slices.Compact(ids)
}

func (s *membership) conf() *pb.ConfState { return s.confs[len(s.confs)-1].conf }

func (s *membership) confIndex() uint64 { return s.confs[len(s.confs)-1].index }

// confsFrom returns the configuration at an index and the later ones.
func (s *membership) confsFrom(index uint64) []confAt {
	confs := s.confs
	for len(confs) > 1 && confs[1].index <= index {
		confs = confs[1:]
	}
	return confs
}

func (s *membership) member(id ReplicaID) *member {
	for _, m := range s.others {
		if m.id == id {
			return m
		}
	}
	return nil
}

func (s *membership) checkGoal() {
	c := s.conf()
	changing := len(c.Learners)+len(c.VotersOutgoing) > 0
	s.atGoal = !changing && (s.want == nil || slices.Equal(s.want, members(c)))
}

func (g *Group) setConf(index uint64, c *pb.ConfState) {
	var others []*member
	for _, raw := range members(c) {
		id := ReplicaID(raw)
		switch m := g.member(id); {
		case id == g.self:
		case m != nil:
			others = append(others, m)
		case id.Node() == g.self.Node(): // another id on this node is the replica that this one has replaced, which never sends again
			others = append(others, &member{id: id, peer: &peer{}, heard: -1, flags: flagLost})
		default:
			others = append(others, &member{id: id, peer: g.h.peers.get(id.Node()), heard: -1})
		}
	}
	g.confs, g.others = append(g.confsFrom(g.store.base.index), confAt{index, c}), others
	g.revision++
	g.checkGoal()
}

func (g *Group) applyConfChange(e *pb.Entry) {
	cc, err := decodeConfChange(e.Data)
	if err != nil {
		panic(fmt.Errorf("entry %d: %w", e.GetIndex(), err))
	}
	g.setConf(e.GetIndex(), g.raft.ApplyConfChange(cc))
	g.asked = 0 // abandon the heartbeat round that is confirming linearizable reads, because it may wait for a member that is gone
	g.store.flags &^= replicaRecovered
	g.saveRestartPoint() // persist the commit index, so that after a restart this replica does not ask former members for votes
}

// observe records the sender's state from a message, and reports whether to pass the message to
// raft.
func (g *Group) observe(msg *message) bool {
	now := g.h.now.Load()
	if (msg.kind == pb.MsgHeartbeat || msg.kind == pb.MsgApp) && msg.term >= g.term {
		g.leaderHeard = now
		g.catchUp.observe(msg, now)
	}
	m := g.member(ReplicaID(msg.from))
	if m == nil {
		return msg.flags&flagLost == 0
	}
	m.heard = now
	if !m.diverged() && msg.flags&flagLost == 0 && g.diverges(msg) {
		g.exclude(m, msg.index)
	}
	if m.diverged() {
		return false
	}
	m.stalled, m.tight = msg.flags&flagStalled != 0, msg.flags&flagTight != 0
	if msg.kind == pb.MsgHeartbeatResp {
		m.durableCommit = msg.index
	}
	if flags := msg.flags & (flagDamaged | flagLost | flagDiverged | flagFull); flags != m.flags {
		m.flags = flags
		g.revision++
	}
	return m.flags&flagLost == 0
}

func (g *Group) alive(m *member) bool {
	heardLately := m.heard >= 0 && g.h.now.Load()-m.heard <= electionTicks
	return heardLately && !m.peer.missed() && m.flags&flagLost == 0
}

// current reports whether a follower is healthy and keeps up. Call readProgress first.
func (g *Group) current(m *member) bool { return g.alive(m) && m.flags == 0 && m.match >= g.marks[0] }

func (g *Group) readProgress() {
	g.raft.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		if m := g.member(ReplicaID(id)); m != nil {
			m.match = p.Match
		}
	})
}

// count returns for how many of the members in ids the function ok returns true. If ids includes
// this replica, it is counted only if own is true.
func (g *Group) count(ids []uint64, own bool, ok func(*member) bool) (n int) {
	for _, id := range ids {
		m := g.member(ReplicaID(id))
		otherCounts := m != nil && ok(m)
		selfCounts := own && ReplicaID(id) == g.self
		if otherCounts || selfCounts {
			n++
		}
	}
	return n
}

func (g *Group) tickMembers(now int64) {
	if now%markTicks == 0 {
		g.marks = [2]uint64{g.marks[1], g.commit}
	}
	if slices.ContainsFunc(g.others, func(m *member) bool { return m.match != g.last && !m.peer.missed() }) {
		g.readProgress()
	}
	g.everywhere = g.commit
	for _, m := range g.others {
		g.everywhere = min(g.everywhere, m.match)
	}
	g.noRoom = g.lacksRoom()
}

// lacksRoom reports whether so many members have a full disk or have reached their storage limit
// that no majority can store entries.
func (g *Group) lacksRoom() bool {
	voters, own := g.conf().Voters, g.h.peers.own.Load()&nodeFull != 0
	full := func(m *member) bool { return m.peer.condition.Load()&nodeFull != 0 || m.flags&flagFull != 0 }
	hasRoom := func(m *member) bool { return !full(m) && !m.peer.missed() }
	return g.count(voters, own, full) > 0 && g.count(voters, !own, hasRoom) <= len(voters)/2
}

// SetMembers sets the voters that the group should have. The leader adds new ones as learners, lets
// them catch up, and then switches to the new voters in one joint-consensus change. The request is
// dropped when the leadership ends, because it may be outdated by the next term. A follower ignores
// the call.
func (g *Group) SetMembers(want []ReplicaID) {
	if len(want) == 0 || slices.Contains(want, 0) {
		return
	}
	g.do(func() {
		if g.role == raft.StateLeader {
			g.want = members(newConf(want...))
			g.checkGoal()
		}
	})
}

// converge proposes the next membership change towards the voters that SetMembers has requested, if
// one is due.
func (g *Group) converge() bool {
	if g.atGoal || g.successor != 0 || g.appliable < g.confPending {
		return false
	}
	if !slices.Contains(g.conf().Voters, uint64(g.self)) {
		// This leader is not among the new voters. It hands the leadership over first, and the new
		// leader ends the joint configuration. That way the group is never without a leader.
		if m := g.choose(0, unfit); m != nil && g.current(m) && g.h.now.Load() >= g.passAfter {
			g.beginHandOver(m)
		}
		return false
	}
	cc := g.nextChange()
	if cc == nil || g.raft.ProposeConfChange(cc) != nil {
		return false
	}
	g.confPending = g.last + 1
	return true
}

func (g *Group) nextChange() *pb.ConfChangeV2 {
	c := g.conf()
	switch {
	case len(c.VotersOutgoing) > 0:
		return &pb.ConfChangeV2{}
	case g.want == nil:
		return nil
	}
	learners := append(changes(pb.ConfChangeRemoveNode, c.Learners, g.want), changes(pb.ConfChangeAddLearnerNode, g.want, members(c))...)
	if len(learners) > 0 {
		return &pb.ConfChangeV2{Changes: learners[:1]}
	}
	g.readProgress()
	if g.count(c.Learners, false, g.current) < len(c.Learners) {
		return nil // a learner is still catching up
	}
	if g.count(g.want, !g.unable(), g.current) <= len(g.want)/2 {
		return nil // the new voters would have no current majority
	}
	return &pb.ConfChangeV2{
		Transition: pb.ConfChangeTransitionJointExplicit.Enum(),
		Changes:    append(changes(pb.ConfChangeAddNode, g.want, c.Voters), changes(pb.ConfChangeRemoveNode, c.Voters, g.want)...),
	}
}

// changes returns one Raft membership change of the given kind for each id that is in ids but not
// in the list except.
func changes(kind pb.ConfChangeType, ids, except []uint64) (list []*pb.ConfChangeSingle) {
	for _, id := range ids {
		if !slices.Contains(except, id) {
			list = append(list, &pb.ConfChangeSingle{Type: &kind, NodeId: &id})
		}
	}
	return list
}

// changing reports whether former members may still be needed. A voter that restarts without
// knowing that the last change is committed would ask for their votes. So all live voters must have
// synced that commit index.
func (g *Group) changing() bool {
	if !g.atGoal || g.role != raft.StateLeader {
		return !g.atGoal
	}
	if g.appliable < g.confPending {
		return true
	}
	if len(g.confs) == 1 {
		return false
	}
	index, voters := g.confIndex(), g.conf().Voters
	return g.durableCommit < index ||
		g.count(voters, true, func(m *member) bool { return m.durableCommit >= index }) <= len(voters)/2 ||
		g.count(voters, false, func(m *member) bool { return m.durableCommit < index && g.alive(m) }) > 0
}

// essential reports whether every majority includes this replica, which then has every committed
// entry. Only the entry that ends a joint configuration can change the answer, and this replica
// would have that entry too.
func (g *Group) essential() bool {
	needs := func(voters []uint64) bool { return len(voters) <= 2 && slices.Contains(voters, uint64(g.self)) }
	leavesJoint := func(s slot) bool {
		if s.entry.GetType() == pb.EntryNormal {
			return false
		}
		cc, err := decodeConfChange(s.entry.Data)
		return err != nil || len(cc.Changes) == 0
	}
	if g.raft == nil || len(g.unwritten) > 0 {
		return false
	}
	inEveryMajority := needs(g.conf().Voters) || needs(g.conf().VotersOutgoing)
	return inEveryMajority && !slices.ContainsFunc(g.store.span(g.appliable, g.store.last()), leavesJoint)
}
