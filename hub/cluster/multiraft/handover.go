package multiraft

import (
	"context"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"petiole/storage/replication"
)

const (
	pauseTicks = 10 // how many ticks a hand-over of the leadership waits for the state machine to stop proposing
	drainTicks = 2  // how many ticks a hand-over waits for uncommitted entries after the state machine has paused
	retryTicks = 30 // how many ticks after a failed hand-over of the leadership the next automatic one may begin
)

// Transfer hands the leadership to the given voter. If the ID is 0, it chooses the most suitable
// voter. It returns when another replica leads and this replica's state machine has stopped
// serving.
func (g *Group) Transfer(ctx context.Context, to ReplicaID) error {
	// Allow some time to find a successor, because a new leader has had no responses from its
	// followers yet.
	patience := g.h.now.Load() + missTicks
	err := g.await(ctx, func() bool {
		if g.role != raft.StateLeader || to == g.self || len(g.others) == 0 {
			return true // there is nothing to wait for
		}
		if g.successor != 0 {
			return false // another hand-over is under way
		}
		return g.choose(to, leaving) != nil || g.h.now.Load() > patience
	})
	if err != nil {
		return err
	}
	g.do(func() {
		if g.role != raft.StateLeader {
			err = replication.ErrNotLeader
		} else if to != g.self {
			g.beginHandOver(g.choose(to, leaving))
		}
	})
	if err != nil || to == g.self {
		return err
	}
	return g.awaitSuccessor(ctx, to, g.h.now.Load()+retryTicks)
}

// HandOver gives up all leaderships that another replica can take. Until [Host.Resume] is called,
// this node leads only the groups that have no other candidate. HandOver returns ErrNoSuccessor if
// the node still leads a group with several voters.
func (h *Host) HandOver(ctx context.Context) error {
	h.peers.setCondition(nodeLeaving, true)
	h.peers.beat()
	var led []*Group
	for _, g := range h.all() {
		g.drive(func() {
			g.kick() // submit pending proposals, even if no successor takes over
			if g.role == raft.StateLeader && len(g.conf().Voters) > 1 {
				g.beginHandOver(g.choose(0, leaving))
				led = append(led, g)
			}
		})
	}
	h.flush()
	var failed error
	deadline := h.now.Load() + retryTicks
	for _, g := range led {
		if err := g.awaitSuccessor(ctx, 0, deadline); err != nil {
			failed = err
		}
	}
	return failed
}

// Resume ends the effect of [Host.HandOver].
func (h *Host) Resume() { h.peers.setCondition(nodeLeaving, false) }

// awaitSuccessor takes the mutex and waits for the outcome of a hand-over.
func (g *Group) awaitSuccessor(ctx context.Context, want ReplicaID, deadline int64) error {
	var lead ReplicaID
	err := g.await(ctx, func() bool {
		lead = g.lead
		settled := lead != 0 && g.successor == 0 && g.leading == g.serving
		return settled || g.raft == nil || g.h.now.Load() > deadline
	})
	otherLeads := lead != 0 && lead != g.self
	wanted := want == 0 || lead == want
	if err == nil && (!otherLeads || !wanted) {
		return ErrNoSuccessor
	}
	return err
}

// choose returns the best successor for this leader, or nil. It considers the voters that respond
// and whose reluctance (unfitness to lead) is below limit. If the argument named only is not 0,
// choose considers just that replica.
func (g *Group) choose(only ReplicaID, limit int) (best *member) {
	g.readProgress()
	cost := func(m *member) uint64 {
		lags := !g.current(m) || m.stalled
		unwanted := !slices.Contains(g.want, uint64(m.id))
		return bit(lags, 16) + bit(unwanted, 8) + uint64(m.reluctance())
	}
	for _, m := range g.others {
		if only != 0 && m.id != only {
			continue
		}
		eligible := g.alive(m) && m.reluctance() < limit && slices.Contains(g.conf().Voters, uint64(m.id))
		if eligible && (best == nil || cost(m) < cost(best)) {
			best = m
		}
	}
	return best
}

// beginHandOver begins to hand the leadership to the given member. It does nothing if that member
// is nil, or if a hand-over is already in progress.
func (g *Group) beginHandOver(to *member) {
	if to == nil || g.successor != 0 {
		return
	}
	g.successor = to.id
	g.passed = false
	g.passBegan = g.h.now.Load()
	g.owed = len(g.batches)
}

// mustPause reports whether a hand-over of the leadership is waiting for the state machine to stop
// proposing.
func (g *Group) mustPause() bool {
	if g.successor == 0 || g.quiet || g.serving == 0 {
		return false
	}
	_, ok := g.machine.(replication.Pauser)
	return ok
}

// pauseMachine makes the state machine stop proposing before a hand-over. It runs on a worker. The
// hand-over then waits for everything that the machine has proposed.
func (g *Group) pauseMachine() {
	g.machine.(replication.Pauser).Pause()
	g.do(func() {
		g.quiet = true
		if g.successor != 0 && !g.passed {
			g.owed, g.passBegan = len(g.batches), g.h.now.Load()
		}
	})
}

// mayResume reports whether the state machine is still paused for a hand-over of the leadership
// that has failed.
func (g *Group) mayResume() bool { return g.quiet && g.successor == 0 && g.serving != 0 }

// resumeMachine lets the state machine propose again after a failed hand-over. It runs on a worker,
// and the next hand-over may have begun meanwhile.
func (g *Group) resumeMachine() {
	var due bool
	g.do(func() {
		due = g.mayResume()
		if due {
			g.quiet = false
		}
	})
	if due {
		g.machine.(replication.Pauser).Resume()
	}
}

// transferLeader starts raft's leadership transfer once the pending proposals are committed. The
// successor must know the current members first, or it would refuse to campaign.
func (g *Group) transferLeader() bool {
	if g.successor == 0 || g.passed {
		return false
	}
	waited := g.h.now.Load() - g.passBegan
	if g.mustPause() && waited <= pauseTicks && g.stall.inJob < stallTicks { // wait for the pause only for a limited time, because a hung state machine never pauses
		return false
	}
	m := g.member(g.successor)
	allCommitted := g.owed == 0 && g.appliable == g.last
	knowsMembers := m != nil && (len(g.confs) == 1 || m.durableCommit >= g.confIndex())
	drained := allCommitted && knowsMembers
	if !drained && waited <= drainTicks {
		return false
	}
	g.passed = true
	g.raft.TransferLeader(uint64(g.successor))
	return true
}

// tickHandOver ends a hand-over of the leadership that raft has aborted. It begins a new one if
// another voter is better able to lead.
func (g *Group) tickHandOver(now int64) {
	switch own := g.reluctance(); {
	case g.successor != 0:
		if g.passed && g.raft.BasicStatus().LeadTransferee == 0 {
			g.successor, g.passAfter = 0, now+retryTicks
		}
	case own != willing && now >= g.passAfter:
		if m := g.choose(0, own); m != nil && g.current(m) && !m.stalled {
			g.beginHandOver(m)
		} else if own == unfit && g.damage == nil {
			g.beginTerm()
		}
	}
}

// beginTerm makes a leader step down and campaign again. A state machine that was repaired during a
// term can serve again only in a new term.
func (g *Group) beginTerm() {
	// The raft library has no method for stepping down, but a leader steps down on any message with
	// a higher term. So feed it such a message.
	higherTerm := &pb.Message{Type: pb.MsgAppResp.Enum(), From: new(uint64(g.self)), Term: new(g.term + 1)}
	_ = g.raft.Step(higherTerm) // never fails
	g.advance()
	g.campaignIn(0)
}
