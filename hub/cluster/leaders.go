package cluster

import (
	"context"
	"math/rand/v2"
	"slices"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/multiraft"
	"petiole/internal/base/retry"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/storage/replication"
)

// Leader returns the node that serves a stream, or "". exists reports whether the meta state lists
// the stream.
func (n *Node) Leader(account, name string) (node string, exists bool) {
	s := n.State().Stream(account, name)
	if s == nil {
		return "", false
	}
	return n.leaderOf(s), true
}

func (n *Node) leaderOf(s *meta.Stream) string {
	node, claim := n.dir.leader(meta.FamilyOf(s.UID))
	if local := claim.Term == 0; local && !isOrigin(s, node) || !local && claim.Group < s.Group {
		return "" // ignore the node that says it leads: it leads either a Raft group that a recovery has superseded, or an outdated unreplicated copy
	}
	return node
}

// AwaitLeader waits until a stream has a leader. It catches up with the meta leader before it
// returns [api.ErrStreamNotFound].
func (n *Node) AwaitLeader(ctx context.Context, account, name string) (string, error) {
	node, exists := n.Leader(account, name)
	if node != "" {
		return node, nil
	}
	ctx, cancel := ensureDeadline(ctx)
	defer cancel()
	for synced := false; ; synced = true {
		err := n.await(ctx, func() bool { node, exists = n.Leader(account, name); return node != "" || !exists })
		switch {
		case err != nil || exists:
			return node, err
		case synced:
			return "", api.ErrStreamNotFound
		}
		if err := n.Sync(ctx); err != nil {
			return "", err
		}
	}
}

// MetaLeader returns the node that leads the meta group, or "".
func (n *Node) MetaLeader() string {
	name, _ := n.dir.meta()
	return name
}

// LacksQuorum reports whether there is no meta leader, and too few nodes are connected to elect
// one.
func (n *Node) LacksQuorum() bool {
	if n.MetaLeader() != "" {
		return false
	}
	nodes, members, present := n.State().Nodes, n.Members(), 0
	for _, node := range nodes {
		if slices.Contains(members, node.Name) {
			present++
		}
	}
	return present <= len(nodes)/2
}

// Members returns the connected nodes that have joined the cluster, including this node. Ready
// nodes come first.
func (n *Node) Members() []string {
	var ready, others []string
	for _, c := range n.dir.contacts() {
		switch {
		case !c.trusted() || c.Cluster == "":
		case c.Ready && !c.Stopping:
			ready = append(ready, c.name)
		default:
			others = append(others, c.name)
		}
	}
	return append(ready, others...)
}

// stepDown is the request that asks a leader to hand over its leadership. If its stream key is the
// zero value, it concerns the meta group.
type stepDown struct {
	accounts.StreamID
	Placement *api.Placement
}

// StepDown moves a stream's leadership to another replica that matches the placement, which may be
// nil. A stream with one replica keeps its leader.
func (n *Node) StepDown(ctx context.Context, account, name string, p *api.Placement) error {
	ctx, cancel := ensureDeadline(ctx)
	defer cancel()
	k := accounts.StreamID{Account: account, Name: name}
	if _, err := n.AwaitLeader(ctx, account, name); err != nil {
		return err
	}
	if err := n.stepDown(ctx, stepDown{k, p}, func() string { node, _ := n.Leader(account, name); return node }); err != nil {
		return err
	}
	return n.awaitService(ctx, k)
}

// MetaStepDown is StepDown for the meta group.
func (n *Node) MetaStepDown(ctx context.Context, p *api.Placement) error {
	ctx, cancel := ensureDeadline(ctx)
	defer cancel()
	return n.stepDown(ctx, stepDown{Placement: p}, n.MetaLeader)
}

func (n *Node) stepDown(ctx context.Context, req stepDown, leader func() string) error {
	if err := n.checkCluster(req.Placement); err != nil {
		return err
	}
	for {
		var old string
		if err := n.await(ctx, func() bool { old = leader(); return old != "" }); err != nil {
			return err
		}
		switch moved, err := call[bool](ctx, n, old, stepDownService, req); {
		case moved && err == nil:
			return n.await(ctx, func() bool { now := leader(); return now != "" && now != old })
		case err == nil || permanentError(err) != nil:
			return err
		case !retry.Sleep(ctx, retryPause) || n.ctx.Err() != nil:
			return api.ErrClusterNotAvail
		}
	}
}

func (n *Node) serveStepDown(ctx context.Context, _ string, req stepDown) (moved bool, _ error) {
	var g *multiraft.Group
	var want []multiraft.ReplicaID
	state, p := n.State(), req.Placement
	if s := state.Stream(req.Account, req.Name); s != nil {
		g, want = n.local.get(req.StreamID).group, s.Voters()
	} else if replica := n.member.replica.Load(); req.Name == "" && replica != nil {
		g, want = replica.Group, state.Voters(replica.id)
	}
	switch {
	case p != nil && p.Preferred == n.o.Name:
		return false, meta.NoPeers("the preferred server already leads")
	case len(want) == 1 && (p == nil || p.Preferred == ""):
		return false, nil
	case len(want) == 1:
		return false, meta.NoPeers("there is no other replica")
	case g == nil:
		return false, replication.ErrNotLeader
	}
	var to []multiraft.ReplicaID
	var st multiraft.Status
	n.awaitFor(ctx, bestEffortWait, func() bool { // wait briefly for a successor, because a new leader has had no responses from its followers yet
		st = g.Status()
		to = successors(state, st, want, p)
		return len(to) > 0 || !st.Serving
	})
	switch {
	case !st.Serving:
		return false, replication.ErrNotLeader
	case len(to) == 0:
		return false, meta.NoPeers("no current replica suits the request")
	}
	return true, g.Transfer(ctx, to[rand.N(len(to))])
}

// successors returns those voters in the list want that could take over the leadership now. The
// placement p may be nil.
func successors(s *meta.State, st multiraft.Status, want []multiraft.ReplicaID, p *api.Placement) (ids []multiraft.ReplicaID) {
	for _, m := range st.Members {
		node := s.Numbered(m.Replica.Node())
		if m.Replica == st.Self || !m.Voter || !m.Current || !slices.Contains(want, m.Replica) || !node.Accepts() {
			continue
		}
		if p == nil || node.Mismatch(p.Tags) == "" && (p.Preferred == "" || p.Preferred == node.Name) {
			ids = append(ids, m.Replica)
		}
	}
	return ids
}
