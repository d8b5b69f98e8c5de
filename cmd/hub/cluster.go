package main

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"sync/atomic"

	"github.com/nats-io/nkeys"

	"petiole/hub/cluster"
	"petiole/hub/gateway"
	"petiole/hub/mesh"
	"petiole/hub/node"
	"petiole/internal/admin"
	"petiole/internal/app"
	"petiole/internal/broker"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/jetstream/api"
	"petiole/internal/storagetool"
	"petiole/storage/vfs"
)

// member is this hub's part in its cluster. It implements [app.Cluster].
type member struct {
	interest *mesh.Interest
	app      *app.Node   // nil before Open
	node     *node.Node  // nil before Open
	started  atomic.Bool // the listeners have addresses
	unshare  func()      // ends shareAccounts; nil before Start
}

// newMember is the hub's [app.Program.Cluster]. A hub with only a gateway is a cluster of one.
func newMember(c *config.Config) app.Cluster {
	if c.Cluster == nil && c.Gateway == nil {
		return nil
	}
	return &member{interest: mesh.NewInterest()}
}

// clusterNode returns nil for a single hub.
func clusterNode(n *app.Node) *node.Node {
	if m, ok := n.Cluster().(*member); ok {
		return m.node
	}
	return nil
}

func (m *member) Prepare(o *broker.Options) { o.Interest = m.interest.Change }

func (m *member) Open(n *app.Node) (err error) {
	m.app = n
	c := n.Config()
	o := node.Options{
		Broker: n.Broker, Engine: n.Engine, Log: n.Log, Mesh: m.meshOptions(c.Cluster), Gateway: gatewayOptions(c.Gateway, n.Log),
		Cluster: cluster.Options{
			FS: vfs.OS, Dir: storagetool.ClusterDir(c.JetStream.StoreDir), Tags: c.Tags, UniqueTag: c.JetStream.UniqueTag, OnFail: n.Fail,
		},
	}
	if c.Cluster != nil {
		o.Cluster.Nodes = c.Cluster.Nodes
	}
	switch m.node, err = node.New(o); {
	case errors.Is(err, cluster.ErrRenamed):
		return app.Exit(app.ExitConfig, err)
	case err != nil:
		return app.StoreError(c.JetStream.StoreDir, err)
	}
	if m.node.Edges != nil {
		m.node.Edges.SetDescribe(n.Self)
	}
	return nil
}

func (m *member) meshOptions(c *config.Cluster) mesh.Options {
	o := mesh.Options{Interest: m.interest, Software: app.Version, Find: func(account string) {
		if nkeys.IsValidPublicAccountKey(account) { // others are in the configuration
			m.app.FindAccount(account)
		}
	}}
	if c != nil {
		o.Cluster, o.Listen, o.Advertise, o.Routes = c.Name, c.Addr(), c.Advertise, routes(c.Routes)
		o.User, o.Password, o.TLS = c.User, c.Password, renewingTLS(c.TLS, m.app.Log)
	}
	return o
}

func gatewayOptions(g *config.Gateway, log *slog.Logger) *gateway.Options {
	if g == nil {
		return nil
	}
	o := &gateway.Options{
		Cluster: g.Name, Listen: g.Addr(), Advertise: g.Advertise, RejectUnknown: g.RejectUnknown,
		User: g.User, Password: g.Password, TLS: renewingTLS(g.TLS, log),
	}
	for _, r := range g.Remotes {
		o.Remotes = append(o.Remotes, gateway.Remote{Name: r.Name, Routes: routes(r.Routes), TLS: renewingTLS(r.TLS, log)})
	}
	return o
}

func routes(configured []config.Route) (list []mesh.Route) {
	for _, r := range configured {
		list = append(list, mesh.Route(r))
	}
	return list
}

// renewingTLS reads the certificate files for each connection, so that a renewal needs no restart.
// It returns nil without TLS.
func renewingTLS(t *config.TLS, log *slog.Logger) func() *tls.Config {
	if t == nil {
		return nil
	}
	var last atomic.Pointer[tls.Config]
	last.Store(t.Config)
	return func() *tls.Config {
		next, err := t.Read()
		if err != nil { // they are being replaced, maybe
			log.Error("the certificates for nodes of the cluster were not read anew; those from before are used", "error", err)
			return last.Load()
		}
		last.Store(next)
		return next
	}
}

func (m *member) Start() error {
	c := m.app.Config()
	if c.Cluster != nil && !c.Cluster.NoAdvertise {
		m.node.Mesh.SetClientURL(m.app.Broker.ClientAddrs())
	}
	m.unshare = m.shareAccounts()
	switch err := m.node.Start(); {
	case errors.Is(err, node.ErrGateway):
		return app.ListenError(c.Gateway.Addr(), "gateway { listen }", err)
	case err != nil:
		return app.ListenError(c.Cluster.Addr(), "cluster { listen }", err)
	}
	m.started.Store(true)
	if c.Cluster != nil {
		m.app.Log.Info("this hub is part of a cluster", "name", c.ClusterName(), "listen", m.node.Mesh.Addr().String(), "routes", len(c.Cluster.Routes))
	}
	if c.Gateway != nil {
		m.app.Log.Info("this hub connects to other clusters", "name", c.ClusterName(), "listen", m.node.Gateway.Addr().String(), "gateways", len(c.Gateway.Remotes))
	}
	for _, warning := range c.Exposure() {
		m.app.Log.Warn(warning)
	}
	return nil
}

func (m *member) Reload(c *config.Config) {
	if c.Cluster != nil {
		m.node.Mesh.SetLogin(c.Cluster.User, c.Cluster.Password)
		m.node.Mesh.SetRoutes(routes(c.Cluster.Routes))
	}
	if g := gatewayOptions(c.Gateway, m.app.Log); g != nil {
		m.node.Gateway.SetLogins(g.User, g.Password, g.Remotes)
	}
}

func (m *member) Leave(ctx context.Context) error { return m.node.Leave(ctx) }

func (m *member) Close() error {
	if m.node == nil {
		return nil
	}
	if m.unshare != nil {
		m.unshare()
	}
	return app.Exit(app.ExitStorage, m.node.Close())
}

func (m *member) Routes() *admin.Cluster {
	if !m.started.Load() || m.app.Config().Cluster == nil {
		return nil
	}
	st := m.node.Mesh.Status()
	return &st
}

func (m *member) Peers() []fleet.Node {
	if routes := m.Routes(); routes != nil {
		return m.node.Edges.Peers(routes)
	}
	return nil
}

func (m *member) Gateways() *admin.Gateways {
	if !m.started.Load() || m.node.Gateway == nil {
		return nil
	}
	st := m.node.Gateway.Status()
	return &st
}

func (m *member) Replication(ctx context.Context) *admin.Replication {
	if m.app.Engine == nil {
		return nil
	}
	return m.survey(ctx)
}

func (m *member) Meta() *api.MetaClusterInfo { return m.node.Cluster.MetaInfo() }

func (m *member) Stream(account, name string) *api.ClusterInfo {
	return m.node.Cluster.Info(account, name)
}

func (m *member) Health() error { return m.node.Cluster.Health() }
