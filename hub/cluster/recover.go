package cluster

import (
	"context"
	"fmt"
	"slices"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/node/ops/admin"
)

// Recover restarts a stream that has lost its majority from this node's copy. Messages that only
// offline nodes have are lost. The stream then grows back to its configured number of replicas.
func (n *Node) Recover(ctx context.Context, account, name string) error {
	ctx, cancel := ensureDeadline(ctx)
	defer cancel()
	led := func() bool { return n.MetaLeader() != "" }
	noLeader := refusal("%s; if its majority is gone for good, first run `%s`", errLeaderless, meta.RecoverCommand(accounts.StreamID{}))
	if !n.awaitFor(ctx, gracePeriod, led) {
		return noLeader
	}
	switch err := n.Sync(ctx); {
	case err != nil && !led(): // the leader had lost its majority already
		return noLeader
	case err != nil:
		return err
	}
	k := accounts.StreamID{Account: account, Name: name}
	var s *observation
	var leader string
	healthy := n.awaitFor(ctx, gracePeriod, func() bool { // wait for a leader first, because an election may be in progress
		s = n.local.observe(k)
		leader, _ = n.Leader(account, name)
		return s.me != nil && leader != "" && plan(&s.facts) != unlistedReplica
	})
	switch {
	case s.me == nil:
		return api.ErrClusterNotAvail
	case s.state.RecoveryRefusal(k, s.uid) != nil:
		return s.state.RecoveryRefusal(k, s.uid)
	case healthy:
		return refusal("stream %s needs no recovery: %s leads it", k, leader)
	case s.kind == absent && s.stream == nil:
		return api.ErrStreamNotFound
	case s.kind == absent, s.kind == offline, s.kind == replicated && awaitsSnapshot(s):
		return refusal("%s has no copy of stream %s; recover it on a node that has one, or delete it", n.o.Name, k)
	}
	if why := RecoveryObstacle(n.copies(ctx, s), n.o.Name); why != "" {
		return refusal("%s", why)
	}
	c := &meta.Recover{Spec: s.spec, Node: n.o.Name}
	c.Group, _ = n.local.logsAt(meta.FamilyOf(c.UID))
	n.markRecovering(k, c.UID)
	if _, err := n.propose(ctx, meta.Command{Recover: c}); err != nil {
		return err
	}
	n.log.Warn("a stream continues from this node's copy, as an operator has asked", "stream", k.String())
	return n.awaitService(ctx, k)
}

// markRecovering precedes a recovery that may give up acknowledged messages. A full disk must not prevent that.
func (n *Node) markRecovering(k accounts.StreamID, uid [16]byte) {
	if err := n.o.Engine.MarkRecovering(uid); err != nil {
		n.log.Warn("a recovery cannot be recorded; create the stream's mirrors and sources on nats-server again, and compare it with its own origins", "stream", k.String(), "err", err)
	}
}

// awaitsSnapshot reports whether a replica still waits for its first snapshot.
func awaitsSnapshot(s *observation) bool {
	index, err := s.copy.machine.Applied()
	return err == nil && index == 0 && s.status.Damaged
}

// RecoverMeta restarts the meta group from this node's copy after the group has lost its majority.
// The other nodes join it when they connect. Streams without a majority need [Node.Recover]
// afterwards.
func (n *Node) RecoverMeta(ctx context.Context) error {
	ctx, cancel := ensureDeadline(ctx)
	defer cancel()
	switch {
	case n.dir.own().Cluster == "":
		return refusal("%s has not joined a cluster; recover on a node that has", n.o.Name)
	case n.removed():
		return refusal("%v", errRemoved)
	case n.keepsMetaLeader(ctx):
		return refusal("the meta group needs no recovery: %s leads it", n.MetaLeader())
	}
	if why := n.survey(ctx, multiraft.Meta).metaObstacle(); why != "" {
		return refusal("%s", why)
	}
	if ctx.Err() != nil {
		return api.ErrClusterNotAvail
	}
	if err := n.member.recover(ctx); err != nil {
		return refusal("recover the meta group: %v", err)
	}
	n.log.Warn("the cluster's metadata continues from this node's copy, as an operator has asked")
	return n.await(ctx, func() bool { return n.dir.own().Ready })
}

// keepsMetaLeader waits for an election, and asks the leader to commit. A leader that has just lost its
// majority steps down meanwhile.
func (n *Node) keepsMetaLeader(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, gracePeriod)
	defer cancel()
	return n.Sync(ctx) == nil || n.MetaLeader() != ""
}

// copies asks all connected nodes to describe their copies of a stream. It asks all of them,
// because any node may have a copy that the meta state does not list.
func (n *Node) copies(ctx context.Context, s *observation) *admin.Group {
	family := meta.FamilyOf(s.uid)
	v := n.survey(ctx, family)
	replicas := metaReplicas(v.state)
	if s.stream != nil && s.stream.UID == s.uid && s.stream.On(n.o.Name) != nil {
		replicas = s.stream.Replicas
	}
	return new(v.describe(s.key, family, replicas, 0))
}

// RecoveryObstacle returns the reason why a group must not be recovered from a node's replica: a
// connected node has a better replica, or may have one. It returns "" if there is no obstacle.
func RecoveryObstacle(g *admin.Group, node string) (why string) {
	if i := slices.IndexFunc(g.Replicas, func(r admin.Replica) bool { return r.Silent }); i >= 0 {
		return unanswered(g.Replicas[i].Node)
	}
	var own admin.Replica
	if i := slices.IndexFunc(g.Replicas, func(r admin.Replica) bool { return r.Node == node }); i >= 0 {
		own = g.Replicas[i]
	}
	best, damaged := own, own.State == admin.ReplicaDamaged
	for _, other := range g.Replicas {
		switch order := other.Compare(best); {
		case other.State == admin.ReplicaOffline || other.Index == 0:
		case g.Name == "" && (own.LastTerm == 0 || other.LastTerm == 0): // the Raft terms are unknown, so replicas of the meta group cannot be ranked here; metaObstacle compares their revisions instead
		case other.State == admin.ReplicaDamaged:
			if damaged && order > 0 && why == "" {
				why = fmt.Sprintf("node %s has a newer replica, which is damaged too; run the command there", other.Node)
			}
		case damaged && (order > 0 || order == 0 && best.Node == node):
			best, why = other, fmt.Sprintf("node %s has an undamaged replica; run the command there", other.Node)
		case order > 0:
			best, why = other, fmt.Sprintf("node %s has a newer replica; run the command there", other.Node)
		}
	}
	return why
}

// metaObstacle is [RecoveryObstacle] for the meta group. It also considers connected nodes that the
// local meta state does not list yet.
func (v *survey) metaObstacle() string {
	var replicas []meta.Replica
	for _, c := range v.contacts {
		replicas = append(replicas, meta.Replica{Node: c.name})
	}
	g := v.describe(accounts.StreamID{}, multiraft.Meta, replicas, 0)
	if why := RecoveryObstacle(&g, v.self); why != "" {
		return why
	}
	ranked := func(node string) bool {
		return slices.ContainsFunc(g.Replicas, func(r admin.Replica) bool { return r.Node == node && r.LastTerm != 0 })
	}
	for _, c := range v.contacts {
		if v.reports[c.name].Rev > v.state.Rev && (!ranked(c.name) || !ranked(v.self)) {
			return c.name + " has a newer copy of the metadata; recover there"
		}
	}
	return ""
}

func unanswered(node string) string {
	return fmt.Sprintf("node %s is connected but has not answered, and may have newer data; try again, or stop that node to give its data up", node)
}
