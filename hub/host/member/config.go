package member

import (
	"crypto/tls"
	"log/slog"
	"sync/atomic"

	"petiole/hub/cluster"
	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/routes"
	"petiole/internal/config"
)

// OptionsFrom returns the options that the configuration determines. The caller adds the broker, the
// engine, the mesh's interest and the cluster's storage.
func OptionsFrom(c *config.Config, log *slog.Logger) Options {
	o := Options{
		Log: log, Gateway: gatewayOptions(c.Gateway, log),
		Cluster: cluster.Options{Tags: c.Tags, UniqueTag: c.JetStream.UniqueTag},
	}
	if o.Gateway != nil {
		o.Gateway.Confirmations = c.MQTT != nil
	}
	if c := c.Cluster; c != nil {
		o.Cluster.Nodes = c.Nodes
		o.Mesh = routes.Options{
			Cluster: c.Name, Listen: c.Addr(), Advertise: c.Advertise, Routes: routesTo(c.Routes),
			User: c.User, Password: c.Password, TLS: renewingTLS(c.TLS, log),
		}
	}
	return o
}

// Reload applies the routes and logins of c. The other cluster settings need a restart.
func (n *Node) Reload(c *config.Config, log *slog.Logger) {
	if c.Cluster != nil {
		n.Mesh.SetLogin(c.Cluster.User, c.Cluster.Password)
		n.Mesh.SetRoutes(routesTo(c.Cluster.Routes))
		n.Cluster.SetNodes(c.Cluster.Nodes)
	}
	if g := gatewayOptions(c.Gateway, log); g != nil {
		n.Gateway.SetLogins(g.User, g.Password, g.Remotes)
	}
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
		o.Remotes = append(o.Remotes, gateway.Remote{Name: r.Name, Routes: routesTo(r.Routes), TLS: renewingTLS(r.TLS, log)})
	}
	return o
}

func routesTo(configured []config.Route) (list []routes.Route) {
	for _, r := range configured {
		list = append(list, routes.Route(r))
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
		if err != nil { // not fatal, because the certificate files may be in the middle of being replaced
			log.Error("cannot reload the certificates for cluster connections; the previous ones stay in use", "error", err)
			return last.Load()
		}
		last.Store(next)
		return next
	}
}
