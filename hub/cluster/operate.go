package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/hub/meta"
	"petiole/internal/jetstream/api"
)

// RemoveNode removes a node, given by name or identity, and refuses its identity for ever. A node
// that is online stays until it has handed over its replicas, which may be after the call.
func (n *Node) RemoveNode(ctx context.Context, peer string) error {
	_, err := n.propose(ctx, meta.Command{Remove: &meta.Remove{Peer: peer}})
	if err == nil {
		n.linger(ctx, courtesy, func() bool { return n.State().Peer(peer) == nil })
	}
	return err
}

// Drain starts or ends the draining of a node. A draining node has only the leaderships and
// replicas that no other node can take.
func (n *Node) Drain(ctx context.Context, peer string, on bool) error {
	_, err := n.propose(ctx, meta.Command{Drain: &meta.Drain{Peer: peer, On: on}})
	return err
}

// Rebalance evens out the nodes' replicas and then their leaderships, and counts the moves. Streams
// that are still being copied after half of ctx's time keep their leaders.
func (n *Node) Rebalance(ctx context.Context) (replicas, leaders int, err error) {
	ctx, cancel := bounded(ctx)
	defer cancel()
	res, err := n.propose(ctx, meta.Command{Rebalance: true})
	if err != nil {
		return 0, 0, err
	}
	var moving []meta.Key
	for s := range n.State().All() {
		if s.MembersRev == res.Rev {
			moving = append(moving, s.Key())
		}
	}
	deadline, _ := ctx.Deadline()
	n.linger(ctx, time.Until(deadline)/2, func() bool {
		for len(moving) > 0 && n.settled(moving[0]) {
			moving = moving[1:]
		}
		return len(moving) == 0
	})
	return res.Moved, n.spreadLeaders(ctx), nil
}

func (n *Node) spreadLeaders(ctx context.Context) int {
	state, present := n.State(), map[meta.Key]string{}
	for s := range state.All() {
		present[s.Key()] = n.leaderOf(s)
	}
	var moved atomic.Int64
	var wg sync.WaitGroup
	slots := make(chan struct{}, workers)
	for k, to := range state.SpreadLeaders(n.view(), present) {
		slots <- struct{}{}
		wg.Go(func() {
			if n.StepDown(ctx, k.Account, k.Name, &api.Placement{Preferred: to}) == nil {
				moved.Add(1)
			}
			<-slots
		})
	}
	wg.Wait()
	return int(moved.Load())
}

func refusal(format string, args ...any) error {
	return api.ErrRaftGeneral.With("err", fmt.Sprintf(format, args...))
}

// Recover continues a stream that has lost its majority from this node's copy. Messages that only
// other replicas have are lost. The stream then grows back to its number of replicas.
func (n *Node) Recover(ctx context.Context, account, name string) error {
	ctx, cancel := bounded(ctx)
	defer cancel()
	if !n.linger(ctx, patience, func() bool { return n.MetaLeader() != "" }) {
		return refusal("the cluster has no meta leader; start a majority of its nodes, or first run `%s`", recoverCommand(meta.Key{}))
	}
	if err := n.Sync(ctx); err != nil {
		return err
	}
	k := meta.Key{Account: account, Name: name}
	var s *situation
	var leader string
	healthy := n.linger(ctx, patience, func() bool { // an election may be under way
		s = n.local.observe(k)
		leader, _ = n.Leader(account, name)
		return s.me != nil && leader != "" && plan(&s.facts) != stray
	})
	switch {
	case s.me == nil:
		return api.ErrClusterNotAvail
	case healthy:
		return refusal("stream %s needs no recovery: %s leads it", k, leader)
	case s.kind == absent && s.stream == nil:
		return api.ErrStreamNotFound
	case s.kind == absent, s.kind == offline, s.kind == replicated && blank(s):
		return refusal("%s has no copy of stream %s; recover it on a node that has one, or delete it", n.o.Name, k)
	}
	c := &meta.Recover{Spec: s.spec, Node: n.o.Name}
	c.Group, _ = n.local.logsAt(meta.FamilyOf(c.UID))
	if _, err := n.propose(ctx, meta.Command{Recover: c}); err != nil {
		return err
	}
	n.log.Warn("a stream goes on from this node's copy, as an operator has asked", "stream", k.String())
	return n.awaitService(ctx, k)
}

// blank reports whether a replica still waits for its first snapshot.
func blank(s *situation) bool {
	index, err := s.holding.machine.Applied()
	return err == nil && index == 0 && s.status.Damaged
}

// RecoverMeta continues the meta group, which has lost its majority, from this node's copy. The
// other nodes join it when they connect. Streams without a majority need [Node.Recover] next.
func (n *Node) RecoverMeta(ctx context.Context) error {
	ctx, cancel := bounded(ctx)
	defer cancel()
	switch {
	case n.dir.own().Cluster == "":
		return refusal("%s has not joined a cluster; recover on a node that has", n.o.Name)
	case n.removed():
		return refusal("%v", errRemoved)
	case n.linger(ctx, patience, func() bool { return n.MetaLeader() != "" }):
		return refusal("the meta group needs no recovery: %s leads it", n.MetaLeader())
	}
	asking, stop := context.WithTimeout(ctx, courtesy)
	defer stop()
	reports := n.reports(asking)
	if i := slices.IndexFunc(reports, func(r report) bool { return r.Rev > n.State().Rev }); i >= 0 {
		return refusal("%s has a newer copy of the metadata; recover there", reports[i].Node)
	}
	if ctx.Err() != nil {
		return api.ErrClusterNotAvail
	}
	if err := n.member.recover(ctx); err != nil {
		return refusal("recover the meta group: %v", err)
	}
	n.log.Warn("the cluster's metadata goes on from this node's copy, as an operator has asked")
	return n.await(ctx, func() bool { return n.dir.own().Ready })
}
