package nodes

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

func (f Feature) rebalance(ctx context.Context, _ struct{}) (r RebalanceReport, err error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	var wg sync.WaitGroup
	wg.Go(func() { r.Edges, r.Uneven = f.member().Edges.Rebalance(ctx) })
	r.Replicas, r.Leaders, err = f.member().Cluster.Rebalance(ctx)
	wg.Wait()
	return r, forOperator(err)
}
