package cluster

import (
	"context"
	"slices"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/internal/nats/access/accounts"
)

// A group recovers without an operator only if that loses nothing: no other replica can have an
// acknowledged entry that the survivor lacks. All other cases need `hub recover`.

// recoverSurvivor recovers a stream with two replicas from this node's replica, once the other replica is
// permanently lost.
func (r *reconciler) recoverSurvivor(s *observation) error {
	if !soleSurvivor(s.status, func(id multiraft.ReplicaID) bool { return r.partnerLost(s, id) }) {
		return errLater
	}
	return r.recoverAlone(s, false, "the other of a stream's two replicas is lost; the stream continues from this one, which has all acknowledged messages")
}

// soleSurvivor reports whether the replica with status st is undamaged and part of every majority,
// and all other voters are lost.
func soleSurvivor(st multiraft.Status, lost func(multiraft.ReplicaID) bool) bool {
	remains := func(id multiraft.ReplicaID) bool { return id != st.Self && !lost(id) }
	return st.Essential && !st.Damaged && !alone(st) && !slices.ContainsFunc(voters(st), remains)
}

// partnerLost reports whether another node's replica of a stream will never vote again.
func (r *reconciler) partnerLost(s *observation, id multiraft.ReplicaID) bool {
	node := s.state.Numbered(id.Node())
	if node == nil { // the replica's node was removed from the cluster or has a new disk, so the replica is gone for good
		return true
	}
	if c := r.dir.contact(node.Name); !c.Ready || c.Identity != node.Identity {
		return false
	}
	ctx, cancel := context.WithTimeout(r.n.ctx, bestEffortWait)
	defer cancel()
	family := meta.FamilyOf(s.stream.UID)
	resp, err := call[report](ctx, r.n, node.Name, reportService, family)
	listed := s.stream.On(node.Name)
	st, neverCreated := resp.Groups[family], listed != nil && listed.ID == id && listed.Born > node.Since
	return err == nil && (st.Self == id && st.Lost && !st.Diverged || st.Self != id && !neverCreated)
}

// othersAreEmpty reports whether a damaged replica has the only copy of a stream that is being scaled
// or moved. The other replicas then wait for a snapshot that it can no longer send. A node that does
// not answer may have a copy.
func (r *reconciler) othersAreEmpty(s *observation) bool {
	if r.n.catchUp(r.n.ctx) != nil {
		return false
	}
	family := meta.FamilyOf(s.uid)
	v := r.n.survey(r.n.ctx, family)
	mayHaveCopy := func(other meta.Replica) bool {
		resp, answered := v.reports[other.Node]
		st := resp.Groups[family]
		return other.Node != s.me.Name && v.state.Node(other.Node) != nil && (!answered || st.Applied > 0 || st.Fetching)
	}
	now := v.state.Stream(s.key.Account, s.key.Name)
	return now != nil && now.MembersRev == s.stream.MembersRev && !slices.ContainsFunc(now.Replicas, mayHaveCopy)
}

// recoverRestored recovers a stream whose only replica has come from a backup, or has no log.
func (r *reconciler) recoverRestored(s *observation) error {
	return r.recoverAlone(s, true, "the only replica of a stream was restored or has lost its log; the stream continues from it, and may lack later messages")
}

// recoverAlone founds a new group on this node's copy, unless the stream's replicas have changed in
// the meta state meanwhile. behind says that the copy may lack acknowledged messages.
func (r *reconciler) recoverAlone(s *observation, behind bool, warning string) error {
	if err := r.n.catchUp(r.n.ctx); err != nil {
		return err
	}
	if now := r.n.State().Stream(s.key.Account, s.key.Name); now == nil || now.MembersRev != s.stream.MembersRev {
		return nil
	}
	if behind {
		r.n.markRecovering(s.key, s.stream.UID)
	}
	err := r.report(meta.Command{Recover: &meta.Recover{Spec: s.stream.Spec, Node: s.me.Name, Group: s.log}})
	if err == nil {
		r.n.log.Warn(warning, "stream", s.key.String())
	}
	return err
}

// diagnose determines the remedy for a missing meta leader. If the meta group has two replicas and
// the other one is lost, it recovers the group.
func (m *membership) diagnose() {
	n, replica := m.n, m.replica.Load()
	if n.MetaLeader() != "" || n.dir.own().Cluster == "" || n.removed() {
		m.advice.Store(nil)
		return
	}
	v := n.survey(n.ctx, multiraft.Meta)
	m.advice.Store(new(v.remedy(accounts.StreamID{}, new(v.describe(accounts.StreamID{}, multiraft.Meta, metaReplicas(v.state), 0)))))
	if replica == nil || replica != m.replica.Load() || replica.id < n.dir.newest() || !soleSurvivor(replica.Status(), v.metaReplicaLost) {
		return
	}
	if m.recover(n.ctx) == nil {
		n.log.Warn("the other of two nodes has lost its copy of the metadata; the cluster continues from this one, which has all changes")
	}
}

// metaReplicaLost reports whether a node has responded that it no longer has this meta replica.
func (v *survey) metaReplicaLost(id multiraft.ReplicaID) bool {
	node := v.state.Numbered(id.Node())
	if node == nil {
		return false
	}
	r, answered := v.reports[node.Name]
	st := r.Groups[multiraft.Meta]
	return answered && (st.Self != id || st.Lost && !st.Diverged)
}
