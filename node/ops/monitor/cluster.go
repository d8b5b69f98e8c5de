package monitor

import (
	"petiole/internal/jetstream/api"
	"petiole/node/ops/admin"
)

// Cluster is what a node knows of its cluster. Message handlers call these methods, so none may
// wait for another node. Each method returns nil if this node does not have what it describes.
type Cluster interface {
	Routes() *admin.Cluster
	Gateways() *admin.Gateways
	// Meta describes the meta group, which replicates the list of streams.
	Meta() *api.MetaClusterInfo
	// Stream describes the replicas of a stream.
	Stream(account, name string) *api.ClusterInfo
	// Health returns an error if one of this node's replicas has no leader or is not current.
	Health() error
	// Removed returns an error if the cluster has removed this node, which then serves no stream.
	Removed() error
}

// standalone is the Cluster of a single server.
type standalone struct{}

func (standalone) Routes() *admin.Cluster              { return nil }
func (standalone) Gateways() *admin.Gateways           { return nil }
func (standalone) Meta() *api.MetaClusterInfo          { return nil }
func (standalone) Stream(_, _ string) *api.ClusterInfo { return nil }
func (standalone) Health() error                       { return nil }
func (standalone) Removed() error                      { return nil }

// streamCluster describes the replicas of a stream of this server.
func (d *Documents) streamCluster(account, name string) *api.ClusterInfo {
	if info := d.o.Cluster.Stream(account, name); info != nil {
		return info
	}
	return &api.ClusterInfo{Leader: d.o.Broker.Name()}
}

// foreignJsz answers a JSZ request that comes from another cluster. It leaves out this cluster's
// meta group, because the nats CLI refuses to act when it sees two meta leaders.
func (d *Documents) foreignJsz(text []byte) (any, error) {
	if opts, err := options[jszOptions](text); err == nil && opts.LeaderOnly {
		return nil, errNotLeader
	}
	doc, err := d.jsz(text)
	if err == nil {
		doc.Meta = nil
	}
	return doc, err
}
