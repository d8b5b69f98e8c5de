package gateway

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"petiole/hub/cluster/peering"
	"petiole/internal/nats/broker"
)

// Clusters returns the names of the connected clusters, sorted.
func (g *Gateway) Clusters() []string {
	var names []string
	for _, o := range *g.connected.Load() {
		names = append(names, o.hello.Cluster)
	}
	return names
}

// Known returns the names of all other clusters, connected or not, sorted.
func (g *Gateway) Known() []string {
	g.mu.RLock()
	defer g.mu.RUnlock()
	return slices.Sorted(maps.Keys(g.remotes))
}

// byName returns the connection to a cluster, or nil.
func (g *Gateway) byName(cluster string) *outbound {
	for _, o := range *g.connected.Load() {
		if o.hello.Cluster == cluster {
			return o
		}
	}
	return nil
}

// byToken returns the connection to the cluster that a subject token stands for, or nil. Such
// tokens appear in reply subjects that were rewritten to cross a gateway.
func (g *Gateway) byToken(token []byte) broker.Gateway {
	for _, o := range *g.connected.Load() {
		if o.token == string(token) {
			return o
		}
	}
	return nil
}

// Direct sends msg to the internal handlers of one node of another cluster, as [routes.Mesh.Direct]
// does within a cluster. It never blocks, and reports false if the message was not sent.
func (g *Gateway) Direct(cluster, account string, msg *broker.Msg) bool {
	o := g.byName(cluster)
	return o != nil && msg.Hops < peering.MaxHops && o.Direct(o, account, g.o.StreamOf, msg, func(dst []byte) []byte {
		mapped := *msg
		mapped.Reply = o.mapReply(msg.Reply)
		return peering.AppendDirected(dst, g.o.Name, account, &mapped)
	})
}

// OnGone registers fn to be called when an outbound connection ends. Call it before Start.
func (g *Gateway) OnGone(fn func(cluster string)) { g.onGone = fn }

// OnConnected registers fn to be called when a cluster has been added to [Gateway.Clusters]. fn must
// not block or call the gateway. Call it before Start.
func (g *Gateway) OnConnected(fn func()) { g.onConnected = fn }

// SetForeign sets the function that selects the messages from other clusters for
// [broker.Forwarded.MarkForeign]. Call it before Start.
func (g *Gateway) SetForeign(fn func(account, cluster string, subject []byte) bool) { g.foreign = fn }

// Serve registers a service for other clusters. Call it before Start.
func (g *Gateway) Serve(service string, fn func(ctx context.Context, cluster string, req []byte) ([]byte, error)) {
	g.services.Add(service, fn)
}

// Call calls a service on one node of another cluster. The response arrives after that node's list
// of streams and its subscriptions. The errors are the same as for [routes.Mesh.Call].
func (g *Gateway) Call(ctx context.Context, cluster, service string, req []byte) ([]byte, error) {
	o := g.byName(cluster)
	if o == nil {
		return nil, fmt.Errorf("%w: cluster %q is not connected", peering.ErrNotSent, cluster)
	}
	return o.calls.Call(ctx, service, req)
}

// Settle waits until every node that has dialled this node has received this node's current list of
// streams and its subscriptions, or has disconnected.
func (g *Gateway) Settle(ctx context.Context) error {
	all := g.accepted()
	errs := make([]error, len(all))
	var wg sync.WaitGroup
	for i, in := range all {
		wg.Go(func() { errs[i] = in.calls.Barrier(ctx) })
	}
	wg.Wait()
	return errors.Join(errs...)
}
