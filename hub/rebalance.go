package hub

import (
	"context"
	"sync"
)

// RebalanceReport counts what `hub rebalance` has moved between the nodes.
type RebalanceReport struct {
	Replicas int `json:"replicas"`
	Leaders  int `json:"leaders"`
	Edges    int `json:"edges"`
	Uneven   int `json:"edges_uneven"` // edges that still have to move for an even spread
}

func (m *clusterMember) rebalance(ctx context.Context, _ struct{}) (r RebalanceReport, err error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	var wg sync.WaitGroup
	wg.Go(func() { r.Edges, r.Uneven = m.node.Edges.Rebalance(ctx) })
	r.Replicas, r.Leaders, err = m.node.Cluster.Rebalance(ctx)
	wg.Wait()
	return r, forOperator(err)
}
