package nodes

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"petiole/hub/cluster"
	"petiole/internal/jetstream"
	"petiole/internal/nats/access/accounts"
	"petiole/node/ops/admin"
)

// RecoverRequest continues the selected streams from this node's replicas. Without Force it only plans.
type RecoverRequest struct {
	StreamFilter
	Force bool `json:"force"`
}

// Recovery describes what `hub recover` will do, or has done, for one Raft group that has lost its
// majority.
type Recovery struct {
	Label   string `json:"label"`
	Index   uint64 `json:"index"`             // last log index of this node's replica
	Problem string `json:"problem,omitempty"` // why the group cannot be recovered on this node
	Damaged bool   `json:"damaged,omitempty"` // this node's replica of the stream is damaged, and needs a repair
	// LostMsgs counts the damaged messages that the repair could not get from another replica.
	LostMsgs uint64 `json:"lost_msgs,omitempty"`
}

// recover restarts each Raft group that has lost its majority, using this node's replica of the
// group. It recovers the meta group first.
func (f Feature) recover(ctx context.Context, req RecoverRequest) (list []Recovery, _ error) {
	now := f.survey(ctx)
	if !now.Founded {
		return nil, errors.New("this node has not joined a cluster, so it has no replicas: run the command on a node that has")
	}
	// Check the stream's name first. Recovering the meta group cannot be undone, so a mistyped name
	// must make the command fail before that.
	if _, err := req.of(now); err != nil && !f.stores(req.StreamFilter) {
		return nil, err
	}
	if req.Stream != "" && !stranded(&now.Meta) {
		if err := f.member().Cluster.State().RecoveryRefusal(accounts.StreamOf(req.Account, req.Stream), [16]byte{}); err != nil {
			return nil, forOperator(err)
		}
	}
	if stranded(&now.Meta) {
		list = append(list, f.recoverGroup(ctx, &now.Meta, req.Force))
		if list[0].Problem != "" {
			return list, nil
		}
		now = f.survey(ctx) // query the replicas again, because the recovery has applied the rest of the meta group's log, which may have changed streams
	}
	groups, unlisted := req.of(now)
	groups = slices.DeleteFunc(groups, func(g admin.Group) bool { return g.Name == "" || !stranded(&g) })
	if len(groups) == 0 && req.Stream != "" && (req.Force || unlisted != nil) {
		// Try the stream although the cluster does not list it: a node restored from a backup may
		// still have a replica.
		groups = []admin.Group{{Account: req.Account, Name: req.Stream}}
	}
	// Recover the streams concurrently, because each recovery first waits for an election.
	streams := make([]Recovery, len(groups))
	slots := make(chan struct{}, 64)
	var wg sync.WaitGroup
	for i := range groups {
		slots <- struct{}{}
		wg.Go(func() {
			streams[i] = f.recoverGroup(ctx, &groups[i], req.Force)
			<-slots
		})
	}
	wg.Wait()
	for i, g := range groups {
		// Check for a leader again. A stream that had none when it was listed may have elected one
		// since, which can happen if it has two replicas.
		leader, _ := f.member().Cluster.Leader(cmp.Or(g.Account, accounts.Global), g.Name)
		if leader == "" || streams[i].Problem == "" || len(g.Replicas) == 0 {
			list = append(list, streams[i])
		}
	}
	return list, nil
}

// stores reports whether this node has a copy of the stream, even if the cluster does not list it.
func (f Feature) stores(filter StreamFilter) bool {
	account := cmp.Or(filter.Account, accounts.Global)
	return f.replica(account, filter.Stream) != nil ||
		slices.ContainsFunc(f.Host.Engine.StreamsOf(account), func(s *jetstream.Stream) bool { return s.Name() == filter.Stream })
}

// replica returns this node's replica of a stream, even a damaged one, or nil.
func (f Feature) replica(account, name string) *jetstream.Replicated {
	for _, r := range f.Host.Engine.AllReplicated() {
		if spec := r.Spec(); spec.Account == account && spec.Config.Name == name {
			return r
		}
	}
	return nil
}

// stranded reports whether a group has no leader and cannot elect one.
func stranded(g *admin.Group) bool { return g.Leader == "" && !g.HasQuorum() }

// planRecovery decides whether a group can be recovered from a node's replica. It refuses if a
// better replica may be reachable.
func planRecovery(g *admin.Group, node string) Recovery {
	r := Recovery{Label: g.Label()}
	own := slices.IndexFunc(g.Replicas, func(r admin.Replica) bool { return r.Node == node })
	switch {
	case own >= 0:
		r.Index = g.Replicas[own].Index
	case len(g.Replicas) > 0:
		r.Problem = "this node has no replica; `hub status` says what to do"
	}
	r.Problem = cmp.Or(cluster.RecoveryObstacle(g, node), r.Problem)
	return r
}

func (f Feature) recoverGroup(ctx context.Context, g *admin.Group, force bool) Recovery {
	r := planRecovery(g, f.Host.Broker.Name())
	account := cmp.Or(g.Account, accounts.Global)
	own := f.replica(account, g.Name)
	r.Damaged = own != nil && own.Stream() == nil
	if !force || r.Problem != "" {
		return r
	}
	var lostBefore uint64
	if own != nil {
		lostBefore = own.SalvageLoss()
	}
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	var err error
	if g.Name == "" {
		err = f.member().Cluster.RecoverMeta(ctx)
	} else {
		err = f.member().Cluster.Recover(ctx, account, g.Name)
	}
	if own != nil {
		r.LostMsgs = own.SalvageLoss() - lostBefore
	}
	if err != nil {
		r.Problem = forOperator(err).Error()
	}
	return r
}
