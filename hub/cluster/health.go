package cluster

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
)

// Health returns nil if the node is a ready member, and all its replicas are voters that have
// reached their leader's commit index. A short election, the creation of a stream and a move onto
// this node do not count as unhealthy. Health makes no remote calls.
func (n *Node) Health() error {
	if n.host == nil {
		return nil
	}
	problem, caughtUp := *n.member.problem.Load(), n.member.status().CaughtUp
	if electing := caughtUp && errors.Is(problem, errLeaderless); problem != nil && !electing {
		return problem
	}
	if !n.dir.own().Ready || !caughtUp {
		return errCatchingUp
	}
	for s := range n.State().All() {
		if mine := s.On(n.o.Name); mine != nil && !mine.Leaving {
			if err := n.replicaHealth(s, mine); err != nil {
				return err
			}
		}
	}
	return nil
}

// Removed returns an error if the cluster has removed this node. It makes no remote calls.
func (n *Node) Removed() error {
	if n.host != nil && errors.Is(*n.member.problem.Load(), errRemoved) {
		return errRemoved
	}
	return nil
}

func (n *Node) replicaHealth(s *meta.Stream, mine *meta.Replica) error {
	var st multiraft.Status
	h := n.local.get(s.Key())
	if h.group != nil {
		st = h.group.Status()
	}
	switch {
	case h.trouble != "":
		return errors.New(h.trouble)
	case st.Full:
		return fmt.Errorf("the replica of stream %s stays behind: %s", s.Key(), atLimit("this node", limitKey(&s.Config)))
	case s.Group == 0 && h.local, st.CaughtUp && fullVoter(mine, st):
		return nil
	case n.founding(s, mine), n.movingIn(s, mine, st), time.Since(h.arrived) < gracePeriod:
		return nil
	case n.leaderOf(s) == "":
		return fmt.Errorf("stream %s has no leader; `hub status` says whether to start nodes or to run `%s`", s.Key(), meta.RecoverCommand(s.Key()))
	}
	return fmt.Errorf("the replica of stream %s is catching up", s.Key())
}

// fullVoter reports whether this node's replica votes, and the change of members that added it is
// complete. Only then does it count towards the failures that the group survives.
func fullVoter(mine *meta.Replica, st multiraft.Status) bool {
	return st.Self == mine.ID && memberOf(st, st.Self).Voter && !st.Entering
}

// founding reports whether mine is one of the first replicas of a stream that was created within
// the last gracePeriod, and after this node started.
func (n *Node) founding(s *meta.Stream, mine *meta.Replica) bool {
	founder := s.Group == 0 || slices.Contains(s.Founders, mine.ID)
	return founder && s.Created.After(n.started) && time.Since(s.Created).Abs() < gracePeriod
}

// movingIn reports whether this node's replica is new because the stream is being moved or scaled
// onto this node while the node runs. The Raft group does not depend on such a replica yet. The
// replacement for a lost replica does not count as moving in, because the group does depend on it.
func (n *Node) movingIn(s *meta.Stream, mine *meta.Replica, st multiraft.Status) bool {
	stateAtCatchUp, arrived := n.member.stateAtCatchUp.Load(), st.EverCaughtUp && fullVoter(mine, st)
	if stateAtCatchUp == nil || arrived || s.Group == 0 || slices.Contains(s.Founders, mine.ID) {
		return false
	}
	before := stateAtCatchUp.Stream(s.Account, s.Config.Name)
	return before == nil || before.UID != s.UID || before.On(n.o.Name) == nil
}

// atLimit returns the status text, with cause and remedy, for a node that has reached a storage
// limit.
func atLimit(node, limit string) string {
	return fmt.Sprintf("%s has reached %s; raise that limit, or purge or move streams", node, limit)
}
