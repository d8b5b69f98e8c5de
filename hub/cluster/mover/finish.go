package mover

import (
	"context"
	"errors"
	"slices"

	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/peering"
	"petiole/internal/base/retry"
)

// finish tells the other clusters how a move has ended. The source's meta leader runs it.
func (m *Mover) finish(ctx context.Context, mv *meta.Move) {
	var backoff retry.Backoff
	for m.announce(ctx, mv) != nil {
		if !retry.Sleep(ctx, backoff.Next(retryPause, maxPause)) {
			return
		}
	}
}

// announce makes one attempt to finish a move.
func (m *Mover) announce(ctx context.Context, mv *meta.Move) (err error) {
	if mv.In(meta.Ending) {
		_, err = m.askCluster(ctx, mv.Cluster, request{Op: opDrop, MoveID: mv.MoveID, Cluster: m.o.Name})
	} else {
		err = m.spreadEverywhere(ctx, mv.Cluster)
	}
	if err != nil {
		return err
	}
	return m.record(ctx, meta.MoveStep{Op: meta.MoveFinish, MoveID: mv.MoveID})
}

// spreadEverywhere returns nil once the running nodes of all clusters know the streams and subjects of home.
func (m *Mover) spreadEverywhere(ctx context.Context, home string) error {
	others := m.o.Gateway.Clusters()
	if !m.o.Gateway.Complete() {
		return gateway.ErrNotConnected
	}
	req := request{Op: opSpread, Cluster: home}
	if _, err := askAll(ctx, m.askCluster, slices.DeleteFunc(others, func(name string) bool { return name == home }), req); err != nil {
		return err
	}
	return m.spread(ctx, &req)
}

// spread makes each node of this cluster call another. The response follows that cluster's catalog and interest.
func (m *Mover) spread(ctx context.Context, req *request) error {
	nodes := []string{m.self}
	for _, p := range m.o.Mesh.Peers() {
		nodes = append(nodes, p.Name)
	}
	learn := func(ctx context.Context, node string, req request) (response, error) {
		res, err := m.askNode(ctx, node, req)
		if errors.Is(err, peering.ErrNoService) { // the node has no gateway, or is older and has no JetStream
			return res, nil
		}
		return res, err
	}
	_, err := askAll(ctx, learn, nodes, request{Op: opLearn, Cluster: req.Cluster})
	return err
}

func (m *Mover) refreshCatalog(ctx context.Context) error {
	res, err := m.dispatch(ctx, &request{Op: opSync})
	if err != nil {
		return err
	}
	return m.o.Router.RefreshCatalog(ctx, res.Index)
}
