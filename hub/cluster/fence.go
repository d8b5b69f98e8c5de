package cluster

import (
	"slices"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
)

// fence keeps an outdated copy of a stream from answering clients. If the copy is a valid
// unreplicated stream, fence announces that this node leads it. Without fencing, an outdated copy
// would acknowledge messages whenever the real stream has no leader, and those messages would be
// overwritten later. fence changes no files, so it is safe to call with an outdated meta state.
func (r *reconciler) fence(s *observation) error {
	switch {
	case s.tombstone != nil && s.tombstone.UID == s.uid && s.me != nil:
		return nil // nothing to do: the step removeCopy is about to remove this copy, and will notify the clients of the deletion
	case s.kind == replicated:
		r.fenceReplica(s)
		return nil
	case s.kind == absent:
		r.edit(s.key, func(h *localCopy) { *h = localCopy{trouble: h.trouble} })
		return nil
	}
	serves := r.mayServe(s)
	switch {
	case s.served == nil:
	case !serves:
		s.served.Suspend()
	case s.copy.fenced:
		if err := s.served.Lead(); err != nil {
			return err
		}
	}
	r.edit(s.key, func(h *localCopy) {
		h.family, h.local, h.fenced, h.conflict = meta.FamilyOf(s.uid), serves, !serves, h.conflict && !serves
	})
	return nil
}

// fenceReplica stops a replica if this node was removed, or if a recovery has superseded the
// replica's group. Any other replica is allowed to serve clients once the node knows that the
// stream is not deleted.
func (r *reconciler) fenceReplica(s *observation) {
	h := s.copy
	superseded := s.stream != nil && s.stream.UID == s.uid && h.id < s.stream.Group
	switch {
	case h.group == nil || h.fenced:
	case superseded || s.elsewhere && s.me != nil || r.n.member.removalSeen.Load():
		h.group.Stop()
		r.edit(s.key, func(h *localCopy) { h.fenced = true })
	case s.elsewhere: // a saved meta state may be from before the stream came here, so the replica only stays in standby
	case h.standby && s.stateUsable && (s.stream != nil && s.stream.UID == s.uid || !s.deleted):
		h.group.Standby(false)
		r.edit(s.key, func(h *localCopy) { h.standby = false })
	}
}

// mayServe reports whether this node's unreplicated stream may serve clients, because it is the
// stream that the meta state lists under its name.
func (r *reconciler) mayServe(s *observation) bool {
	m, me := r.n.member, s.state.Node(r.n.o.Name)
	if m.removalSeen.Load() || s.restored || !s.stateUsable || me == nil || s.stream == nil || s.stream.UID != s.uid {
		return false
	}
	return isOrigin(s.stream, me.Name) && (s.stream.Group == 0 || s.stream.On(me.Name).Born > me.Since)
}

// isOrigin reports whether a stream's data comes from the given node's copy: either the stream is
// unreplicated and lives on that node, or its Raft group was founded from that copy alone.
func isOrigin(s *meta.Stream, node string) bool {
	r := s.On(node)
	return r != nil && (s.Group == 0 || slices.Equal(s.Founders, []multiraft.ReplicaID{r.ID}))
}
