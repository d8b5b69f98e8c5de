package router

import (
	"cmp"
	"context"
	"sync"
	"time"

	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/routes"
	"petiole/internal/jetstream/lifecycle"
)

const (
	// catalogPoll is how often a node without JetStream asks another for the list of streams.
	catalogPoll = time.Second
	// settleWait is how long the response to a stream change waits for other clusters to learn of
	// it. It is short, because a cluster may be cut off.
	settleWait = time.Second
	// catalogWait is how long a starting node waits for the other clusters' lists of streams.
	catalogWait = 3 * time.Second
)

// catalog updates the list of this cluster's streams that the gateway announces to other clusters.
type catalog struct {
	ready chan struct{} // closed once all other clusters are connected, or the node has stopped waiting for them

	mu    sync.Mutex
	index uint64 // the log index of the meta state from which the gateway's list of streams was made
}

// catalogQuery asks for the list of streams.
type catalogQuery struct {
	Have uint64 `json:"have"` // the caller already has the list as of this log index of the meta state
	Want uint64 `json:"want"` // the list must be from at least this log index of the meta state
}

// listing is the response to a catalogQuery.
type listing struct {
	Index   uint64           `json:"index"`
	Streams []gateway.Stream `json:"streams,omitempty"`
}

func (r *Router) startCatalog() {
	r.catalog = &catalog{ready: make(chan struct{})}
	r.o.Mesh.Serve(serviceSettle, service(func(ctx context.Context, index *uint64) (struct{}, error) {
		if err := r.RefreshCatalog(ctx, *index); err != nil {
			return struct{}{}, err
		}
		return struct{}{}, r.o.Gateway.Settle(ctx)
	}))
	r.life.Go(func() {
		ctx, changed := r.life.Context(), lifecycle.NewSignal()
		defer r.o.Cluster.WatchStreams(changed.Wake)()
		var poll <-chan time.Time
		if r.o.Engine == nil {
			poll = time.Tick(catalogPoll)
		}
		for {
			_ = r.RefreshCatalog(ctx, 0) // the error is ignored; only a node without JetStream can fail here, and it keeps polling another node for the list
			select {
			case <-changed:
			case <-poll:
			case <-ctx.Done():
				return
			}
		}
	})
}

// waitForClusters closes catalog.ready once all other clusters are connected, or after catalogWait.
func (r *Router) waitForClusters() {
	defer close(r.catalog.ready)
	ctx, cancel := context.WithTimeout(r.life.Context(), catalogWait)
	defer cancel()
	for !r.o.Gateway.Complete() {
		if !pause(ctx) {
			return
		}
	}
}

// awaitCatalogs waits for the other clusters' lists of streams. Without them, a node that has just
// started could report another cluster's stream as missing, or create it a second time. It does not
// wait if this cluster has the named stream. An empty stream name means that the request concerns
// all streams.
func (r *Router) awaitCatalogs(ctx context.Context, account, stream string) error {
	if r.catalog == nil || r.o.Cluster.State().Stream(account, stream) != nil {
		return nil
	}
	select {
	case <-r.catalog.ready:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// RefreshCatalog gives the gateway a list of this cluster's streams that is at least as new as the
// meta state at the log index want.
func (r *Router) RefreshCatalog(ctx context.Context, want uint64) (err error) {
	var list listing
	if q := (&catalogQuery{Have: r.catalog.have(), Want: want}); r.o.Engine != nil {
		list, err = r.listCatalog(ctx, q)
		r.updateHolds()
	} else {
		list, err = routes.CallJSON[listing](ctx, r.o.Mesh, cmp.Or(r.o.Cluster.Members()...), serviceCatalog, q)
	}
	if err == nil {
		r.catalog.set(r.o.Gateway, list)
	}
	return err
}

// HasCatalog reports whether this node has had a list of its cluster's streams since it started. It
// needs a gateway.
func (r *Router) HasCatalog() bool { return r.catalog.have() > 0 }

func (c *catalog) have() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.index
}

func (c *catalog) set(g *gateway.Gateway, list listing) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if list.Index > c.index {
		c.index = list.Index
		g.SetCatalog(list.Streams)
	}
}

func (r *Router) listCatalog(ctx context.Context, q *catalogQuery) (listing, error) {
	if r.o.Cluster.State().Index < q.Want {
		if err := r.sync(ctx); err != nil {
			return listing{}, err
		}
	}
	state := r.o.Cluster.State()
	list := listing{Index: state.Index}
	if state.Index > q.Have {
		list.Streams = departed(state)
		for s := range state.All() {
			if s.Config.IsMQTT() { // each cluster has its own, and serves no other cluster's requests for them
				continue
			}
			list.Streams = append(list.Streams, announced(s))
		}
	}
	return list, nil
}

// SettleGateways waits briefly until the connected clusters know this cluster's streams and interest.
// It involves every node of this cluster, because each has gateway connections of its own.
func (r *Router) SettleGateways(ctx context.Context) {
	if r.o.Gateway == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, settleWait)
	defer cancel()
	index := r.o.Cluster.State().Index
	survey(append(r.peers(), r.self), func(node string) (struct{}, error) {
		return routes.CallJSON[struct{}](ctx, r.o.Mesh, node, serviceSettle, index)
	})
}
