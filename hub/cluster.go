package hub

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/nats-io/nkeys"

	"petiole/hub/cluster"
	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/routes"
	"petiole/hub/fleet/commands/overview"
	"petiole/hub/fleet/pool"
	"petiole/hub/host/member"
	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/broker"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/node/ops/storagetool"
	"petiole/storage/wal"
)

// clusterMember makes a running hub, an [node.Node], part of its cluster. It implements [node.Cluster].
type clusterMember struct {
	interest *routes.Interest
	sinks    *sinks
	orders   *orderDesk
	app      *node.Node   // nil before Open
	node     *member.Node // nil before Open
	idle     *idleReaders // nil without a gateway
	started  atomic.Bool  // set once the listeners have their addresses
	unshare  func()       // stops the synchronization of account JWTs that shareAccounts has started; nil before Start
}

// newClusterMember returns the hub's implementation of [node.Cluster], or nil for a single server.
// A hub that has a gateway but no cluster block runs as a cluster of one node.
func newClusterMember(c *config.Config, sinks *sinks, orders *orderDesk) node.Cluster {
	if c.Cluster == nil && c.Gateway == nil {
		return nil
	}
	return &clusterMember{interest: routes.NewInterest(), sinks: sinks, orders: orders}
}

// clusterNode returns the hub's cluster node, or nil if the hub is not part of a cluster.
func clusterNode(n *node.Node) *member.Node {
	if m, ok := n.Cluster().(*clusterMember); ok {
		return m.node
	}
	return nil
}

func (m *clusterMember) Prepare(o *broker.Options) { o.Interest = m.interest.Change }

func (m *clusterMember) Open(n *node.Node) (err error) {
	m.app = n
	c := n.Config()
	o := member.OptionsFrom(c, n.Log)
	o.Broker, o.Engine, o.Names, o.RecordEvent = n.Broker, n.Engine, n.Names, n.RecordEvent
	o.Cluster.FS, o.Cluster.Dir, o.Cluster.OnFail = n.Machine().Disk, storagetool.ClusterDir(c.JetStream.StoreDir), n.Fail
	o.Mesh.Network, o.Mesh.Interest, o.Mesh.Software = n.Machine().Network, m.interest, node.Version
	o.Readers, o.Refilled = streamReaders{n}, reportRefill(n)
	o.Mesh.Find = func(account string) {
		if nkeys.IsValidPublicAccountKey(account) { // only an operator's accounts are named by a public key; all others come from the configuration
			n.FindAccount(account)
		}
	}
	switch m.node, err = member.New(o); {
	case errors.Is(err, cluster.ErrRenamed):
		return node.Exit(node.ExitConfig, err)
	case err != nil:
		return node.StoreError(c.JetStream.StoreDir, err)
	}
	serveRoom(n, m.node)
	m.sinks.servePeriods(m.node)
	m.sinks.serveCounts(m.node)
	m.sinks.serveErasures(m.node)
	serveQueue(n, m.node)
	m.orders.serve(m.node)
	serveOmissions(n, m.node.Mesh)
	if m.node.Gateway != nil {
		overview.Serve(n, m.node.Gateway)
		serveBooks(n, m.node.Gateway)
		m.idle = newIdleReaders(n, m.node)
	}
	if m.node.Edges != nil {
		m.node.Edges.SetDescribe(n.Self)
		n.Engine.RequireOrigin(needsOrigin(n))
	}
	return nil
}

func (m *clusterMember) Start() error {
	c := m.app.Config()
	if c.Cluster != nil && !c.Cluster.NoAdvertise {
		m.node.Mesh.SetClientURL(m.app.Broker.ClientAddrs())
		m.node.Mesh.SetWebSocketURL(m.app.Broker.WebSocketAddrs())
	}
	m.unshare = m.shareAccounts()
	switch err := m.node.Start(); {
	case errors.Is(err, member.ErrGateway):
		return node.ListenError(c.Gateway.Addr(), "gateway { listen }", err)
	case err != nil:
		return node.ListenError(c.Cluster.Addr(), "cluster { listen }", err)
	}
	m.started.Store(true)
	if c.Cluster != nil {
		m.app.Log.Info("Listening for route connections on " + node.BoundAddr(c.Cluster.Host, m.node.Mesh.Addr()))
		m.app.Log.Info("this hub is part of a cluster", "name", c.ClusterName(), "listen", m.node.Mesh.Addr().String(), "routes", len(c.Cluster.Routes))
	}
	if c.Gateway != nil {
		m.idle.start()
		m.app.Log.Info("Listening for gateways connections on " + node.BoundAddr(c.Gateway.Host, m.node.Gateway.Addr()))
		m.app.Log.Info("this hub connects to other clusters", "name", c.ClusterName(), "listen", m.node.Gateway.Addr().String(), "gateways", len(c.Gateway.Remotes))
	}
	return nil
}

// Log implements [node.Cluster].
func (m *clusterMember) Log() *wal.Log {
	if m.node.Cluster == nil || m.node.Cluster.Host() == nil {
		return nil
	}
	return m.node.Cluster.Host().WAL()
}

// CatchUp implements [node.Cluster].
func (m *clusterMember) CatchUp() (behind []string) {
	if m.node.Cluster == nil {
		return nil
	}
	return m.node.Cluster.Barrier(context.Background())
}

func (m *clusterMember) Reload(c *config.Config) { m.node.Reload(c, m.app.Log) }

func (m *clusterMember) Leave(ctx context.Context) error { return m.node.Leave(ctx) }

func (m *clusterMember) Close() error {
	if m.node == nil {
		return nil
	}
	if m.idle != nil {
		m.idle.stop()
	}
	if m.unshare != nil {
		m.unshare()
	}
	return node.Exit(node.ExitStorage, m.node.Close())
}

func (m *clusterMember) Routes() *admin.Cluster {
	if !m.started.Load() || m.app.Config().Cluster == nil {
		return nil
	}
	st := m.node.Mesh.Status()
	return &st
}

func (m *clusterMember) Peers() []fleet.Node {
	if routes := m.Routes(); routes != nil {
		return m.node.Edges.Peers(routes)
	}
	return nil
}

func (m *clusterMember) Fleet() (fleet.Report, bool) {
	if !m.started.Load() || m.node.Mesh == nil {
		return fleet.Report{}, false
	}
	r, ok := pool.RemoteReport(m.node.Mesh)
	here := m.app.Hub()
	r.Hub.Name, r.Hub.Version, r.Hub.Nodes = here.Name, here.Version, here.Nodes
	return r, ok
}

func (m *clusterMember) Gateways() *admin.Gateways {
	if !m.started.Load() || m.node.Gateway == nil {
		return nil
	}
	st := m.node.Gateway.Status()
	st.Troubles = append(st.Troubles, admin.TroublesOf(m.idle.conditions())...)
	return &st
}

func (m *clusterMember) Replication(ctx context.Context) *admin.Replication {
	if m.app.Engine == nil {
		return nil
	}
	return m.survey(ctx)
}

func (m *clusterMember) MQTT() node.MQTTRelay { return m.node.MQTT }

func (m *clusterMember) Leafs() node.LeafCluster { return m.node.Leafs }

func (m *clusterMember) Subjects(account, stream string) []string {
	if s := m.node.Cluster.State().Stream(account, stream); s != nil {
		return s.Config.Subjects
	}
	return nil
}

func (m *clusterMember) Configs(account string) (list []*api.StreamConfig) {
	for s := range m.node.Cluster.State().All() {
		if s.Account == account {
			list = append(list, &s.Config)
		}
	}
	return list
}

func (m *clusterMember) Meta() *api.MetaClusterInfo { return m.node.Cluster.MetaInfo() }

func (m *clusterMember) Stream(account, name string) *api.ClusterInfo {
	return m.node.Cluster.Info(account, name)
}

func (m *clusterMember) Health() error { return m.node.Cluster.Health() }

func (m *clusterMember) Removed() error { return m.node.Cluster.Removed() }

// gatewayOf returns a node's gateway, or nil.
func gatewayOf(n *node.Node) *gateway.Gateway {
	if member := clusterNode(n); member != nil {
		return member.Gateway
	}
	return nil
}

// ungrownStreams is [pool.Member.Conditions] for any hub.
func ungrownStreams(n *node.Node) health.List {
	if member := clusterNode(n); member != nil && member.Edges != nil {
		return member.Edges.Conditions()
	}
	return nil
}
