package router

import (
	"cmp"
	"context"
	"fmt"

	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/routes"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
)

// serviceTagged counts the members of the called node's cluster that have some tags.
const serviceTagged = "router.tagged"

// placeByTags forwards the request for a new stream if only another cluster has its tags.
func (r *request) placeByTags(ctx context.Context, cfg *api.StreamConfig) error {
	if broker.CrossedGateway(r.msg.Reply) {
		return nil
	}
	cluster, err := r.clusterWithTags(ctx, cfg.Placement.Tags, cfg.Replicas)
	if r.acc.toCluster(cluster, r.msg) {
		return errForwarded
	}
	return err
}

// clusterWithTags returns the first other cluster, by name, that has enough members with the tags. It returns
// "" if this cluster has enough, or none has. Members that are offline or full count, so that a fault never
// sends data to another region.
func (r *Router) clusterWithTags(ctx context.Context, tags []string, replicas int) (string, error) {
	if len(tags) == 0 || r.o.Gateway == nil {
		return "", nil
	}
	replicas = max(replicas, 1)
	if own, err := r.countTagged(ctx, &tags); err != nil || own >= replicas {
		return "", err
	}
	var unasked []string
	for _, cluster := range r.o.Gateway.Known() {
		ctx, cancel := context.WithTimeout(ctx, surveyWait)
		n, err := routes.CallJSON[int](ctx, r.o.Gateway, cluster, serviceTagged, tags)
		cancel()
		switch {
		case err != nil:
			unasked = append(unasked, fmt.Sprintf("cluster %q does not answer", cluster))
		case n >= replicas:
			return cluster, nil
		}
	}
	if len(unasked) > 0 {
		return "", meta.NoPeers(append([]string{fmt.Sprintf("tags not matched %q", tags)}, unasked...)...)
	}
	return "", nil
}

// countTagged implements serviceTagged.
func (r *Router) countTagged(ctx context.Context, tags *[]string) (n int, _ error) {
	if r.o.Engine == nil {
		if member := cmp.Or(r.o.Cluster.Members()...); member != "" {
			return routes.CallJSON[int](ctx, r.o.Mesh, member, serviceTagged, tags)
		}
		return 0, nil
	}
	if err := r.sync(ctx); err != nil {
		return 0, err
	}
	for _, node := range r.o.Cluster.State().Nodes {
		if node.Mismatch(*tags) == "" {
			n++
		}
	}
	return n, nil
}
