package hub

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/nats-io/nkeys"

	"petiole/hub/cluster"
	"petiole/hub/cluster/routes"
	"petiole/hub/fleet/commands/overview"
	"petiole/hub/fleet/pool"
	"petiole/hub/host/member"
	"petiole/hub/site"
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
	hub      *assembly
	node     *member.Node // nil before Open
	started  atomic.Bool  // set once the listeners have their addresses
	unshare  func()       // stops the synchronization of account JWTs that shareAccounts has started; nil before Start
}

func newClusterMember(a *assembly) *clusterMember {
	return &clusterMember{interest: routes.NewInterest(), hub: a}
}

func (m *clusterMember) Prepare(o *broker.Options) { o.Interest = m.interest.Change }

func (m *clusterMember) Open(n *node.Node) (err error) {
	c := n.Config()
	o := member.OptionsFrom(c, n.Log)
	o.Broker, o.Engine, o.Names, o.RecordEvent = n.Broker, n.Engine, n.Names, n.RecordEvent
	o.Cluster.FS, o.Cluster.Dir, o.Cluster.OnFail = n.Machine().Disk, storagetool.ClusterDir(c.JetStream.StoreDir), n.Fail
	o.Mesh.Network, o.Mesh.Interest, o.Mesh.Software = n.Machine().Network, m.interest, node.Version
	o.Readers, o.Refilled = m.hub.readers, site.ReportRefill(m.hub.Host)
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
	m.hub.Join(m.node)
	if m.node.Gateway != nil {
		overview.Serve(n, m.node.Gateway)
	}
	if m.node.Edges != nil {
		m.node.Edges.SetDescribe(n.Self)
		n.Engine.RequireOrigin(needsOrigin(n))
	}
	return nil
}

func (m *clusterMember) Start() error {
	c := m.hub.Config()
	if c.Cluster != nil && !c.Cluster.NoAdvertise {
		m.node.Mesh.SetClientURL(m.hub.Broker.ClientAddrs())
		m.node.Mesh.SetWebSocketURL(m.hub.Broker.WebSocketAddrs())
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
		m.hub.Log.Info("Listening for route connections on " + node.BoundAddr(c.Cluster.Host, m.node.Mesh.Addr()))
		m.hub.Log.Info("this hub is part of a cluster", "name", c.ClusterName(), "listen", m.node.Mesh.Addr().String(), "routes", len(c.Cluster.Routes))
	}
	if c.Gateway != nil {
		m.hub.Log.Info("Listening for gateways connections on " + node.BoundAddr(c.Gateway.Host, m.node.Gateway.Addr()))
		m.hub.Log.Info("this hub connects to other clusters", "name", c.ClusterName(), "listen", m.node.Gateway.Addr().String(), "gateways", len(c.Gateway.Remotes))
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

func (m *clusterMember) Reload(c *config.Config) { m.node.Reload(c, m.hub.Log) }

func (m *clusterMember) Leave(ctx context.Context) error { return m.node.Leave(ctx) }

func (m *clusterMember) Close() error {
	if m.node == nil {
		return nil
	}
	if m.unshare != nil {
		m.unshare()
	}
	return node.Exit(node.ExitStorage, m.node.Close())
}

func (m *clusterMember) Routes() *admin.Cluster {
	if !m.started.Load() || m.hub.Config().Cluster == nil {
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
	here := m.hub.Hub()
	r.Hub.Name, r.Hub.Version, r.Hub.Nodes = here.Name, here.Version, here.Nodes
	return r, ok
}

func (m *clusterMember) Gateways() *admin.Gateways {
	if !m.started.Load() || m.node.Gateway == nil {
		return nil
	}
	st := m.node.Gateway.Status()
	st.Troubles = append(st.Troubles, admin.TroublesOf(m.hub.readers.Conditions())...)
	return &st
}

func (m *clusterMember) Replication(ctx context.Context) *admin.Replication {
	if m.hub.Engine == nil {
		return nil
	}
	return new(m.node.Cluster.Status(ctx))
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

// ungrownStreams is [pool.Member.Conditions] for any hub.
func (a *assembly) ungrownStreams() health.List {
	if m := a.Member(); m != nil && m.Edges != nil {
		return m.Edges.Conditions()
	}
	return nil
}
