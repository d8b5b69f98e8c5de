package router

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/routes"
	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// home returns the other cluster that should get a message for a stream, or "". This cluster's own
// stream takes precedence.
func (r *Router) home(account, stream string, m *broker.Msg) string {
	if !r.mayCross(account, m) {
		return ""
	}
	return r.Home(account, stream)
}

// Elsewhere returns the other cluster that has the stream if this cluster lacks it, or "". On a
// node that has just started, it first waits for the other clusters' lists of streams.
func (r *Router) Elsewhere(ctx context.Context, account, stream string) (string, error) {
	if err := r.awaitCatalogs(ctx, account, stream); err != nil {
		return "", err
	}
	return r.Home(account, stream), nil
}

// Home is like Elsewhere, but does not wait for the other clusters' lists of streams.
func (r *Router) Home(account, stream string) string {
	state := r.o.Cluster.State()
	if r.o.Gateway == nil || state.Stream(account, stream) != nil {
		return ""
	}
	if m := state.Move(accounts.StreamID{Account: account, Name: stream}); m.In(meta.Left, meta.Arriving) { // the catalogs may lag
		return m.Cluster
	}
	name, _ := r.o.Gateway.Locate(account, stream)
	return name
}

// anyHome returns the other cluster that should get a message if this cluster has no JetStream. It
// prefers the cluster that has the stream, then one that has streams of the account, then any.
func (r *Router) anyHome(account, stream string, m *broker.Msg) string {
	if home := r.home(account, stream, m); home != "" || r.o.Gateway == nil {
		return home
	}
	for _, s := range r.remoteStreams(account) {
		if s.Connected {
			return s.Cluster
		}
	}
	return cmp.Or(r.o.Gateway.Clusters()...)
}

// remoteStreams lists an account's streams in other clusters.
func (r *Router) remoteStreams(account string) []gateway.RemoteStream {
	if r.o.Gateway == nil {
		return nil
	}
	return r.o.Gateway.Streams(account)
}

// place returns nil if this cluster should create the stream. Otherwise it forwards the request to
// the cluster that already has a stream of that name, or to the one that the stream's placement
// selects. If forwarding fails, it refuses the request.
func (r *request) place(ctx context.Context, cfg *api.StreamConfig) error {
	if r.o.Gateway == nil || r.o.Cluster.State().Stream(r.acc.Name(), cfg.Name) != nil {
		return nil
	}
	if home, taken := r.o.Gateway.Locate(r.acc.Name(), cfg.Name); taken {
		if r.acc.toCluster(home, r.msg) { // the cluster that has the stream responds, after comparing the requested configuration with its own
			return errForwarded
		}
		return api.ErrStreamNameExist
	}
	p := cfg.Placement
	if p == nil || p.Cluster == r.o.Name {
		return nil
	}
	if p.Cluster == "" {
		return r.placeByTags(ctx, cfg)
	}
	if r.acc.toCluster(p.Cluster, r.msg) {
		return errForwarded
	}
	return api.ErrClusterNoPeers.With("err", fmt.Sprintf("no suitable peers for placement, cluster %q is not connected", p.Cluster))
}

// checkRemoteSubjects refuses new subjects that overlap those of a stream in another cluster. An
// overlap that already exists, because of a network partition, does not prevent other changes to
// the stream.
func (r *request) checkRemoteSubjects(cfg *api.StreamConfig) error {
	added := slices.Clone(cfg.Subjects)
	if old := r.o.Cluster.State().Stream(r.acc.Name(), cfg.Name); old != nil {
		added = slices.DeleteFunc(added, func(s string) bool { return slices.Contains(old.Config.Subjects, s) })
	}
	for _, s := range r.remoteStreams(r.acc.Name()) {
		if subject.AnyOverlap(s.Subjects, added) {
			return api.ErrStreamSubjectOverlap
		}
	}
	return nil
}

// describeForGateway returns the info of this cluster's streams that another cluster has asked for.
func (r *Router) describeForGateway(ctx context.Context, q *query) (descriptions, error) {
	if r.o.Engine == nil {
		return routes.CallJSON[descriptions](ctx, r.o.Mesh, cmp.Or(r.o.Cluster.Members()...), serviceDescribe, q)
	}
	return r.describe(ctx, q), nil
}
