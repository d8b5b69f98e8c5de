package cluster

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"petiole/hub/cluster/meta"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

// RemoveNode removes a node, given by name or identity, and bans its identity permanently. An
// online node stays until it has handed over its replicas, which may be after the call returns.
func (n *Node) RemoveNode(ctx context.Context, peer string) error {
	_, err := n.propose(ctx, meta.Command{Remove: &meta.Remove{Peer: peer}})
	if err == nil {
		n.awaitFor(ctx, bestEffortWait, func() bool { return n.State().Peer(peer) == nil })
	}
	return err
}

// Drain starts or ends the draining of a node. A draining node keeps only the leaderships and
// replicas that no other node can take.
func (n *Node) Drain(ctx context.Context, peer string, on bool) error {
	_, err := n.propose(ctx, meta.Command{Drain: &meta.Drain{Peer: peer, On: on}})
	return err
}

// Rebalance evens out the replicas across the nodes, then the leaderships, and returns the number
// of moves. A stream keeps its leader if it is still being copied after half of ctx's timeout.
func (n *Node) Rebalance(ctx context.Context) (replicas, leaders int, err error) {
	ctx, cancel := ensureDeadline(ctx)
	defer cancel()
	res, err := n.propose(ctx, meta.Command{Rebalance: true})
	if err != nil {
		return 0, 0, err
	}
	var moving []accounts.StreamID
	for s := range n.State().All() {
		if s.MembersRev == res.Rev {
			moving = append(moving, s.Key())
		}
	}
	deadline, _ := ctx.Deadline()
	n.awaitFor(ctx, time.Until(deadline)/2, func() bool {
		for len(moving) > 0 && n.settled(moving[0]) {
			moving = moving[1:]
		}
		return len(moving) == 0
	})
	return res.Moved, n.spreadLeaders(ctx), nil
}

func (n *Node) spreadLeaders(ctx context.Context) int {
	state, present := n.State(), map[accounts.StreamID]string{}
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
