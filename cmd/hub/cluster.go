package main

import (
	"cmp"
	"crypto/tls"
	"log/slog"
	"net"
	"strconv"
	"sync/atomic"

	"github.com/nats-io/nkeys"

	"petiole/hub/mesh"
	"petiole/internal/admin"
	"petiole/internal/app"
	"petiole/internal/broker"
	"petiole/internal/config"
	"petiole/internal/secret"
)

// member is this hub's part in its cluster.
type member struct {
	conf     *config.Cluster
	interest *mesh.Interest
	mesh     atomic.Pointer[mesh.Mesh] // nil before it starts
}

// cluster is the hub's [app.Program.Cluster].
func cluster(c *config.Config) app.Cluster {
	if c.Cluster == nil {
		return nil
	}
	return &member{conf: c.Cluster, interest: mesh.NewInterest()}
}

// Prepare implements [app.Cluster].
func (m *member) Prepare(o *broker.Options) {
	o.Cluster, o.Interest = cmp.Or(m.conf.Name, "petiole"), m.interest.Change
}

// Start implements [app.Cluster].
func (m *member) Start(n *app.Node) error {
	port := m.conf.Port
	if port < 0 {
		port = 0 // the system chooses
	}
	o := mesh.Options{
		Broker: n.Broker, Interest: m.interest, Cluster: m.conf.Name, Name: n.Broker.Name(), ID: n.Broker.ID(), Software: app.Version,
		Listen: net.JoinHostPort(m.conf.Host, strconv.Itoa(port)), Advertise: m.conf.Advertise,
		User: m.conf.User, Password: m.conf.Password, Check: secret.Matches, Log: n.Log,
		Find: func(account string) {
			if nkeys.IsValidPublicAccountKey(account) { // others are in the configuration
				n.FindAccount(account)
			}
		},
	}
	if !m.conf.NoAdvertise {
		o.ClientURL = n.Broker.ClientAddrs()
	}
	for _, r := range m.conf.Routes {
		o.Routes = append(o.Routes, mesh.Route(r))
	}
	if t := m.conf.TLS; t != nil {
		o.TLS = nodeTLS(t, n.Log)
	} else {
		n.Log.Warn("the nodes of the cluster speak without encryption: whoever is in their network can listen; add `cluster { tls }`")
	}
	node := mesh.New(o)
	if err := node.Start(); err != nil {
		return app.ListenError(o.Listen, "cluster { listen }", err)
	}
	m.mesh.Store(node)
	n.Log.Info("this hub is part of a cluster", "name", m.conf.Name, "listen", node.Addr().String(), "routes", len(o.Routes))
	return nil
}

// nodeTLS returns what gives each connection between nodes the certificates that the files have
// by then: there are few such connections, and nobody has to restart a node to renew them.
func nodeTLS(t *config.TLS, log *slog.Logger) func() *tls.Config {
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

// Describe implements [app.Cluster].
func (m *member) Describe(st *admin.Status) {
	if node := m.mesh.Load(); node != nil {
		c := node.Status()
		st.Cluster = &c
	}
}

// Leave implements [app.Cluster].
func (m *member) Leave() {
	if node := m.mesh.Load(); node != nil {
		node.Leave()
	}
}

// Close implements [app.Cluster].
func (m *member) Close() error {
	if node := m.mesh.Load(); node != nil {
		return node.Close()
	}
	return nil
}
