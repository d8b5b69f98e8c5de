package config

import (
	"cmp"
	"fmt"
	"slices"

	"petiole/internal/nats/access/secret"
)

// DefaultGatewayPort is where clusters connect to each other.
const DefaultGatewayPort = 7222

// Gateway configures a node's connections to other clusters.
type Gateway struct {
	Name string // name of this node's cluster
	Listener
	Remotes []RemoteGateway // the other clusters; this node's own cluster is not in the list
	// RejectUnknown refuses clusters that Remotes does not list.
	RejectUnknown bool
}

// RemoteGateway says how to reach another cluster.
type RemoteGateway struct {
	Name   string
	Routes []Route
	TLS    *TLS // nil: the listener's TLS configuration
}

const gatewayURLsAccepted = `"host:port" or "nats://` + secret.ExampleLogin + `host:port", or a list of them`

// gateway decodes the gateway block.
func (c *Config) gateway(d *decoder, v value, _ string) {
	g := &Gateway{Host: AllAddresses, Port: DefaultGatewayPort}
	d.block(v, append([]key{
		{names: []string{"name"}, accepts: "a name without blanks", set: nameKey(&g.Name)},
		{names: []string{"gateways"}, accepts: "a list of { name, urls, tls }", set: func(d *decoder, v value, accepts string) {
			d.list(v, func(item value) { g.remote(d, item, accepts) })
		}},
		{names: []string{"advertise"}, accepts: advertiseAccepted, set: nonEmpty(&g.Advertise)},
		{names: []string{"reject_unknown_cluster", "reject_unknown"}, accepts: "true or false", set: boolKey(&g.RejectUnknown)},
	}, g.keys()...))
	c.Gateway = g
}

// remote decodes one element of the list `gateways`, which describes another cluster.
func (g *Gateway) remote(d *decoder, v value, accepts string) {
	var r RemoteGateway
	before := len(d.problems)
	d.block(v, []key{
		{names: []string{"name"}, accepts: "a name without blanks", set: nameKey(&r.Name)},
		{names: []string{"urls"}, accepts: gatewayURLsAccepted, hidden: true, set: routesKey(&r.Routes, DefaultGatewayPort)},
		{names: []string{"url"}, accepts: gatewayURLsAccepted, hidden: true, set: routesKey(&r.Routes, DefaultGatewayPort)},
		{names: []string{"tls"}, accepts: "a block { cert_file, key_file, ca_file }", set: mutualTLSKey(&r.TLS)},
	})
	switch {
	case len(d.problems) > before:
	case r.Name == "" || len(r.Routes) == 0:
		d.fail(v, "name or urls is missing", accepts, "")
	case slices.ContainsFunc(g.Remotes, func(o RemoteGateway) bool { return o.Name == r.Name }):
		d.fail(v, "cluster "+show(r.Name)+" appears twice", "", "put all its addresses into one `urls`")
	default:
		g.Remotes = append(g.Remotes, r)
	}
}

// checkGateway validates the gateway block, and makes the gateway and the cluster share one name.
func (d *decoder) checkGateway(c *Config, at func(string) value) {
	g := c.Gateway
	if g == nil {
		return
	}
	g.completeAdvertise(d, at("gateway.advertise"))
	g.requireLogin(d, at("gateway"))
	if cl := c.Cluster; cl != nil {
		g.Name, cl.Name = cmp.Or(g.Name, cl.Name), cmp.Or(cl.Name, g.Name)
		if g.Name != cl.Name {
			d.fail(at("gateway.name"), fmt.Sprintf("%s differs from cluster.name %s", show(g.Name), show(cl.Name)), "", "give both the same name")
		}
	} else {
		d.requireName(c, at("gateway"))
	}
	if g.Name == "" {
		d.fail(at("gateway"), "name is missing", "", "name the cluster that this hub belongs to")
	}
	// Remove this node's own cluster from the list of remote clusters. It may be in the list so
	// that the files of all clusters can use the same one.
	g.Remotes = slices.DeleteFunc(g.Remotes, func(r RemoteGateway) bool { return r.Name == g.Name })
}
