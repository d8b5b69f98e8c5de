package router

import (
	"context"
	"math"

	"petiole/hub/cluster/routes"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
)

// accountInfo adds up an account's usage on all nodes that respond. As in nats-server, the used
// bytes count every replica, and the reserved bytes count each stream once.
func (r *request) accountInfo(ctx context.Context) (any, error) {
	if err := r.sync(ctx); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, surveyWait)
	defer cancel()
	name := r.acc.Name()
	info := r.usage(name)
	for _, part := range survey(r.peers(), func(node string) (api.AccountInfo, error) {
		return routes.CallJSON[api.AccountInfo](ctx, r.o.Mesh, node, serviceUsage, name)
	}) {
		info.AccountTier = info.Plus(part.AccountTier)
		for tier, u := range info.Tiers {
			info.Tiers[tier] = u.Plus(part.Tiers[tier])
		}
		info.API.Total += part.API.Total
		info.API.Errors += part.API.Errors
		info.API.Inflight += part.API.Inflight
		if name == broker.GlobalAccount { // the global account's limits are the sum of the nodes' limits
			info.Limits.MaxMemory = addLimits(info.Limits.MaxMemory, part.Limits.MaxMemory)
			info.Limits.MaxStore = addLimits(info.Limits.MaxStore, part.Limits.MaxStore)
		}
	}
	for s := range r.o.Cluster.State().Streams(name) {
		info.CountStream(&s.Config, 0)
	}
	return info, nil
}

// addLimits adds two limits. -1 means unlimited.
func addLimits(a, b int64) int64 {
	if a < 0 || b < 0 {
		return -1
	}
	return a + min(b, math.MaxInt64-a)
}

// usage returns an account's usage on this node. A consumer is counted only on the node that leads
// its stream.
func (r *Router) usage(account string) *api.AccountInfo {
	info := r.o.Engine.Tenant(account).Info()
	for _, s := range r.o.Engine.StreamsOf(account) {
		if s.Leading() {
			info.Count(s.Config().Replicas, api.AccountTier{Consumers: s.NumConsumers()})
		}
	}
	return info
}

func (r *Router) localUsage(_ context.Context, account *string) (*api.AccountInfo, error) {
	return r.usage(*account), nil
}

// peers returns the names of the other connected nodes.
func (r *Router) peers() (names []string) {
	for _, p := range r.o.Mesh.Peers() {
		names = append(names, p.Name)
	}
	return names
}
