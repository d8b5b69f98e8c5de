package hub

import (
	"cmp"
	"context"

	"petiole/hub/fleet/tracker"
	"petiole/hub/sinks/sink"
	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/node"
)

// streamFinder looks up the streams of all nodes and clusters.
type streamFinder struct{ node *node.Node }

func streamsOf(n *node.Node) streamFinder { return streamFinder{n} }

// Config returns the configuration of a stream on any node, or nil.
func (f streamFinder) Config(account, name string) *api.StreamConfig {
	if st, ok := f.node.Engine.StreamOf(account, name); ok {
		return st.SharedConfig()
	}
	if member := clusterNode(f.node); member != nil {
		if st := member.Cluster.State().Stream(account, name); st != nil {
			return &st.Config
		}
	}
	return nil
}

// Home returns the other cluster that has a stream, or "". account may be empty for the global one.
func (f streamFinder) Home(account, stream string) string {
	if member := clusterNode(f.node); member != nil {
		return member.Home(cmp.Or(account, accounts.Global), stream)
	}
	return ""
}

// Absent reports whether no node of any cluster has a stream, not even out of service. It is false while that is unknown.
func (f streamFinder) Absent(account, name string) bool {
	if f.node.Engine == nil || f.Config(account, name) != nil {
		return false
	}
	if g := gatewayOf(f.node); g != nil && g.Unheard() != "" {
		return false
	}
	_, offline := f.node.Engine.OfflineSpec(account, name)
	return !offline && f.Home(account, name) == ""
}

// Feeders returns the [sink.Feeders] of a stream. account is empty for the global one.
func (f streamFinder) Feeders(account, stream string) []string {
	return sink.Feeders(cmp.Or(account, accounts.Global), stream, f.Config)
}

// Outline describes a stream in any cluster.
func (f streamFinder) Outline(account, stream string) (_ tracker.Outline, known bool) {
	if cfg := f.Config(account, stream); cfg != nil {
		st, _ := f.node.Engine.StreamOf(account, stream)
		return tracker.Outline{Subjects: cfg.Subjects, Memory: cfg.Storage == api.MemoryStorage, Trimmed: tracker.Trimmed(cfg, st)}, true
	}
	if member := clusterNode(f.node); member != nil {
		return member.Edges.FarOutline(account, stream)
	}
	return tracker.Outline{}, false
}

// NameFar names the streams of other clusters among the receivers of a dry run. The broker knows them only
// by their subjects.
func (f streamFinder) NameFar(receivers []broker.Receiver) {
	for i, r := range receivers {
		if r.Kind != broker.KindCluster {
			continue
		}
		for _, s := range gatewayOf(f.node).Streams(r.Account) {
			if subject.AnyOverlap(s.Subjects, []string{r.As}) {
				receivers[i].Leader = s.Name
			}
		}
	}
}

// TargetWarning returns a cluster's warning about a stream that exports begin to fill, or "".
func (f streamFinder) TargetWarning(ctx context.Context, account, stream string) string {
	if member := clusterNode(f.node); member != nil {
		return member.Edges.TargetWarning(ctx, account, stream)
	}
	return ""
}
