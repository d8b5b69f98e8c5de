package meta

import (
	"slices"

	"petiole/hub/cluster/multiraft"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

func (t *step) newReplica(node string) Replica {
	var number multiraft.NodeID // stays 0 if the node was removed from the cluster
	if n := t.Node(node); n != nil {
		number = n.Number()
	}
	return Replica{Node: node, ID: t.newID(number), Born: t.Rev}
}

// assign sets the nodes that a stream should have replicas on. The stream's replicas on other nodes
// stay until its leader reports that the membership change is complete.
func (t *step) assign(s *Stream, nodes []string) {
	if sameSet(s.Nodes(), nodes) {
		return
	}
	t.replicate(s)
	for _, name := range nodes {
		if s.On(name) == nil {
			s.Replicas = append(s.Replicas, t.newReplica(name))
		}
	}
	for i := range s.Replicas {
		s.Replicas[i].Leaving = !slices.Contains(nodes, s.Replicas[i].Node)
	}
	s.MembersRev, s.Settled = t.Rev, false
}

// replicate turns an unreplicated stream into a Raft group of one, which replicas can join and copies can follow.
func (t *step) replicate(s *Stream) {
	if s.Group == 0 {
		s.Replicas[0] = t.newReplica(s.Replicas[0].Node)
		s.Group, s.Founders = FamilyOf(s.UID)+1, s.Voters()
		s.MembersRev, s.Settled = t.Rev, false
	}
}

func sameSet(a, b []string) bool {
	return len(a) == len(b) && !slices.ContainsFunc(a, func(x string) bool { return !slices.Contains(b, x) })
}

func except(names []string, name string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(n string) bool { return n == name })
}

func (t *step) move(old *Stream, nodes []string) {
	s := old.clone()
	t.assign(s, nodes)
	t.store(s)
}

func (t *step) removePeer(c *RemovePeer) *api.Error {
	old := t.streams.Get(pathOf(c.StreamID))
	if old == nil {
		return api.ErrStreamNotFound
	}
	if err := t.Move(c.StreamID).Refusal(); err != nil {
		return err
	}
	n := t.Peer(c.Peer)
	if n == nil || !slices.Contains(old.Nodes(), n.Name) {
		return api.ErrClusterPeerNotMember
	}
	p := t.mover(t.view, old)
	p.avoid = n.Name
	want := len(old.Nodes())
	nodes := p.fill(except(old.Nodes(), n.Name), want)
	if len(nodes) < want || !t.view.majority(nodes) {
		return api.ErrPeerRemap
	}
	t.move(old, nodes)
	return nil
}

func (t *step) replace(c *Replace) bool {
	old, n := t.streams.Get(pathOf(c.StreamID)), t.Numbered(c.New.Node())
	if old == nil || old.Group == 0 || n == nil {
		return false
	}
	s := old.clone()
	r := s.On(n.Name)
	switch {
	case r == nil && c.Old == 0: // the node has a copy of the stream that the state does not list; the copy is removed once the stream's leader confirms that the Raft group does not include it
		s.Replicas = append(s.Replicas, Replica{Node: n.Name, ID: c.New, Leaving: true})
	case r == nil || r.ID != c.Old:
		return false
	default:
		r.ID, r.Born = c.New, t.Rev
	}
	s.MembersRev, s.Settled = t.Rev, false
	t.store(s)
	return true
}

func (t *step) settle(c *Settle) bool {
	old := t.streams.Get(pathOf(c.StreamID))
	if old == nil || old.MembersRev != c.Rev {
		return false
	}
	s := old.clone()
	s.Replicas, s.Settled, s.Blank = nil, true, s.Blank && s.Group != 0
	for _, r := range old.Replicas {
		if r.Leaving {
			t.addTombstone(r.Node, s, false)
		} else {
			s.Replicas = append(s.Replicas, r)
		}
	}
	t.store(s)
	return true
}

// RecoveryRefusal refuses to recover a stream that another cluster may serve: the recovery could lose its halt.
func (s *State) RecoveryRefusal(k accounts.StreamID, uid [16]byte) *api.Error {
	switch m := s.Move(k); {
	case m.Running():
		return refusal("stream %s is in a move, and cluster %s may serve it; first run `%s`", k, m.Cluster, RecoverCommand(k, "--take"))
	case m.In(Left) || s.Elsewhere(k, uid):
		return refusal("stream %s belongs to cluster %s; remove the old copy with `%s`, or if that cluster is lost, run `%s`",
			k, m.Cluster, RecoverCommand(k, "--discard"), RecoverCommand(k, "--take"))
	}
	return nil
}

func (t *step) recover(c *Recover) *api.Error {
	if err := t.RecoveryRefusal(c.Key(), c.UID); err != nil {
		return err
	}
	return t.refound(c)
}

func (t *step) refound(c *Recover) *api.Error {
	old := t.Stream(c.Account, c.Config.Name)
	switch {
	case t.Node(c.Node) == nil:
		return api.ErrClusterServerNotMember
	case t.hasTombstone(c.Node, &c.Spec):
		return refusal("the copy on %s is being removed; recover the stream on another node", c.Node)
	case old != nil && old.UID != c.UID:
		return api.ErrStreamNameExist
	case old == nil && t.overlaps(c.Account, &c.Config):
		return api.ErrStreamSubjectOverlap
	case old == nil:
		old = &Stream{Spec: c.Spec}
	}
	s := old.clone()
	if old.ConfigRev > t.Recovered { // apply the listed configuration to the recovered copy, which may have an older configuration but cannot have a newer one
		t.setConfig(s, &old.Config)
	}
	s.Group, s.FoundedAt = nextGroup(s.UID, max(old.Group&generationMask, c.Group&generationMask)), 0
	s.Replicas = []Replica{t.newReplica(c.Node)}
	s.Founders, s.Blank = s.Voters(), false
	nodes := t.mover(t.view, old).fill([]string{c.Node}, s.Config.Replicas)
	for _, r := range old.Replicas {
		if r.Node != c.Node {
			s.Replicas = append(s.Replicas, t.newReplica(r.Node))
		}
	}
	t.assign(s, nodes)
	s.MembersRev, s.Settled = t.Rev, false
	t.store(s)
	return nil
}
