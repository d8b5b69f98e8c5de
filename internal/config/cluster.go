package config

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"

	"petiole/internal/base/network"
	"petiole/internal/nats/access/secret"
)

// DefaultClusterPort is the default port for routes between the nodes of a cluster.
const DefaultClusterPort = 6222

// Listener is where a hub accepts other hubs: nodes of its cluster, or gateways.
type Listener struct {
	Host      string
	Port      int    // TCP; -1 lets the system choose
	Advertise string // "host:port" where other hubs reach this node; if empty, they use the address that they see it connect from
	// User and Password are the credentials that other hubs must present when they connect.
	User, Password string
	TLS            *TLS // used both for accepting and for dialling; nil: plain TCP
}

// Addr returns the address to listen on.
func (l *Listener) Addr() string { return net.JoinHostPort(l.Host, strconv.Itoa(max(l.Port, 0))) }

// Cluster configures a hub as a node of a cluster.
type Cluster struct {
	Name string // nodes with another cluster name are refused; empty matches any name
	Listener
	Routes []Route
	// Nodes are the server names of the nodes that first form the cluster. If it is empty, they are
	// taken from the routes.
	Nodes []string
	// NoAdvertise keeps this node's client address from being advertised to clients.
	NoAdvertise bool
}

// ClusterName returns the cluster name that clients see. It is empty for a single server.
func (c *Config) ClusterName() string {
	switch {
	case c.Cluster != nil:
		return cmp.Or(c.Cluster.Name, "petiole")
	case c.Gateway != nil:
		return c.Gateway.Name
	}
	return ""
}

// Exposure returns a warning for each cluster or gateway listener that the network can reach without
// encryption, and for the open ports of leaf nodes and monitoring.
func (c *Config) Exposure() (warnings []string) {
	check := func(block string, l *Listener) {
		if !network.IsLoopback(l.Host) && l.TLS == nil {
			warnings = append(warnings, fmt.Sprintf("connections on %s are not encrypted: add `%s { tls }`", l.Addr(), block))
		}
	}
	if c.Cluster != nil {
		check("cluster", &c.Cluster.Listener)
	}
	if c.Gateway != nil {
		check("gateway", &c.Gateway.Listener)
	}
	return append(warnings, c.openPorts()...)
}

// requireLogin refuses a listener that strangers could use. It would lead past every client's password.
// Without ca_file, a certificate of any public authority would do.
func (l *Listener) requireLogin(d *decoder, block value) {
	if network.IsLoopback(l.Host) || l.User != "" || l.TLS != nil && l.TLS.CAFile != "" {
		return
	}
	d.fail(block, fmt.Sprintf("anyone who reaches %s could read and change the messages and streams of all accounts", l.Addr()), "",
		"give this port on all nodes `authorization { user, password }` or `tls` with `ca_file`, or listen on 127.0.0.1")
}

// Read returns the TLS configuration for connections between nodes, with the current contents of
// the certificate files.
func (t *TLS) Read() (*tls.Config, error) {
	pairs := t.Certs
	if len(pairs) == 0 {
		pairs = []KeyPair{{t.CertFile, t.KeyFile}}
	}
	c := t.Config.Clone()
	c.Certificates = make([]tls.Certificate, len(pairs))
	for i, p := range pairs {
		var err error
		if c.Certificates[i], err = tls.LoadX509KeyPair(p.CertFile, p.KeyFile); err != nil {
			return nil, fmt.Errorf("load %s and %s: %w", p.CertFile, p.KeyFile, err)
		}
	}
	if t.CAFile == "" {
		return c, nil
	}
	pem, err := os.ReadFile(t.CAFile)
	if err != nil {
		return nil, err
	}
	c.ClientCAs = x509.NewCertPool()
	if !c.ClientCAs.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s holds no certificate", t.CAFile)
	}
	c.RootCAs = c.ClientCAs
	return c, nil
}

// Route is the address of a node.
type Route struct {
	Addr           string // "host:port"
	User, Password string // the credentials for this route; if empty, those of the cluster block are used
}

// connectionIgnored lists nats-server's tuning keys that have no effect in Petiole's cluster and
// gateway blocks.
var connectionIgnored = map[string]string{
	"connect_backoff": "nodes redial at least every second",
	"connect_retries": "a configured address is dialled until it answers",
	"ping_interval":   "nodes send heartbeats at least every second",
	"ping_max":        "a node that is silent for 5 s is disconnected",
	"write_deadline":  "a connection that reads nothing for 5 s is closed",
	"write_timeout":   "a connection that reads nothing for 5 s is closed",
}

// clusterIgnored lists further nats-server tuning keys that have no effect in Petiole. They occur
// only in the cluster block.
var clusterIgnored = map[string]string{
	"accounts":    "messages of all accounts share a connection",
	"compression": "nothing is compressed between nodes",
	"pool_size":   "there is one connection for messages",
}

// cluster decodes the cluster block.
func (c *Config) cluster(d *decoder, v value, _ string) {
	cl := &Cluster{Host: AllAddresses, Port: DefaultClusterPort}
	d.block(v, slices.Concat([]key{
		{names: []string{"name"}, accepts: "a name without blanks", set: nameKey(&cl.Name)},
		{names: []string{"routes"}, accepts: routesAccepted, hidden: true, set: routesKey(&cl.Routes, DefaultClusterPort)},
		{names: []string{"nodes"}, accepts: "a list of server names", set: namesKey(&cl.Nodes)},
		{names: []string{"advertise", "cluster_advertise"}, accepts: advertiseAccepted, set: nonEmpty(&cl.Advertise)},
		{names: []string{"no_advertise"}, accepts: "true or false", set: boolKey(&cl.NoAdvertise)},
	}, cl.keys(), ignored(clusterIgnored), unsupported(map[string]string{
		"permissions": "remove it: nodes of a cluster trust each other",
	})))
	c.Cluster = cl
}

// keys returns the keys that the cluster and gateway blocks share.
func (l *Listener) keys() []key {
	return append([]key{
		{names: []string{"listen"}, accepts: `"host:port" or a port, 1 to 65535, or -1 for one the system chooses`, set: listenKey(&l.Host, &l.Port)},
		{names: []string{"host", "net"}, accepts: "a host name or address", set: nonEmpty(&l.Host)},
		{names: []string{"port"}, accepts: "1 to 65535, or -1 for one the system chooses", set: portKey(&l.Port)},
		{names: []string{"authorization"}, accepts: "a block { user, password }", set: l.authorization},
		{names: []string{"tls"}, accepts: "a block { cert_file, key_file, ca_file }", set: mutualTLSKey(&l.TLS)},
	}, ignored(connectionIgnored)...)
}

func (l *Listener) authorization(d *decoder, v value, accepts string) {
	before := len(d.problems)
	d.block(v, slices.Concat([]key{
		{names: []string{"user", "username"}, accepts: "a user name", set: loginKey(&l.User)},
		{names: []string{"password", "pass"}, accepts: "a password or its bcrypt hash", hidden: true, set: secretKey(&l.Password)},
	}, ignored(map[string]string{"timeout": "a node has 5 s to connect"}), unsupported(map[string]string{
		"permissions": "remove it: nodes of a cluster trust each other",
		"token":       "use user and password",
		"users":       "use user and password: all nodes have the same",
	})))
	if len(d.problems) == before && (l.User == "") != (l.Password == "") {
		d.fail(v, "user or password is missing", accepts, "")
	}
}

const advertiseAccepted = `"host:port", or a host if the listener has a fixed port`

// completeAdvertise checks the advertised address. If the address has no port, it appends the
// listener's port.
func (l *Listener) completeAdvertise(d *decoder, v value) {
	if l.Advertise == "" {
		return
	}
	v.raw = l.Advertise
	if !strings.Contains(l.Advertise, ":") {
		l.Advertise = net.JoinHostPort(l.Advertise, strconv.Itoa(l.Port))
	}
	if host, port, err := HostPort(l.Advertise); err != nil || host == "" || port < 1 {
		d.wrong(v, advertiseAccepted)
	}
}

// mutualTLSKey returns a function that decodes and stores a TLS configuration in which both ends
// verify each other. They verify against ca_file, or else against the system's certificate
// authorities.
func mutualTLSKey(to **TLS) func(*decoder, value, string) {
	set := serverTLSKey(to, func(t *TLS) []key {
		t.mutual = true
		return append(tlsKeys(t), cipherKeys(t)...)
	})
	return func(d *decoder, v value, accepts string) {
		set(d, v, accepts)
		if t := *to; t != nil && t.Config != nil { // Config is set only if the certificate files could be read
			t.Config.RootCAs, t.Config.ClientAuth = t.Config.ClientCAs, tls.RequireAndVerifyClientCert
		}
	}
}

// namesKey returns a function that decodes and stores a list of distinct names.
func namesKey(to *[]string) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		d.list(v, func(item value) {
			var name string
			nameKey(&name)(d, item, accepts)
			if name != "" && slices.Contains(*to, name) {
				d.fail(item, show(name)+" appears twice", "", "keep one of them")
			}
			*to = append(*to, name)
		})
	}
}

// serverTags stores tags in lower case, as nats-server does.
func (c *Config) serverTags(d *decoder, v value, accepts string) {
	var tags []string
	stringsKey(&tags, nil)(d, v, accepts)
	for _, tag := range tags {
		tag = strings.ToLower(strings.TrimSpace(tag))
		if tag != "" && !slices.Contains(c.Tags, tag) {
			c.Tags = append(c.Tags, tag)
		}
	}
}

// checkCluster checks the cluster block against the rest of the file.
func (d *decoder) checkCluster(c *Config, at func(string) value) {
	if c.Cluster == nil {
		return
	}
	c.Cluster.completeAdvertise(d, at("cluster.advertise"))
	c.Cluster.requireLogin(d, at("cluster"))
	d.requireName(c, at("cluster"))
	if !c.JetStream.Enabled && slices.Contains(c.Cluster.Nodes, c.ServerName) {
		d.fail(at("cluster.nodes"), show(c.ServerName)+" cannot be a founder of the cluster, because its JetStream is off", "", "turn `jetstream` on, or remove the name from the list on all nodes")
	}
}

// requireName requires server_name on a node with JetStream. Without it, the node's name would
// change at each start.
func (d *decoder) requireName(c *Config, block value) {
	if c.JetStream.Enabled && c.ServerName == "" {
		d.fail(block, "server_name is missing: the cluster finds a node's streams by it", "", "give each node a `server_name` (-n) of its own, and never change it")
	}
}

func routesKey(to *[]Route, defaultPort int) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		d.list(v, func(item value) {
			if r, ok := parseRoute(item.raw, defaultPort); ok {
				*to = append(*to, r)
			} else {
				d.wrong(item, accepts)
			}
		})
	}
}

const routesAccepted = `"host:port" or "nats-route://` + secret.ExampleLogin + `host:port", or a list of them`

// parseRoute parses a route's address in any form that nats-server accepts.
func parseRoute(raw any, defaultPort int) (Route, bool) {
	s, _ := raw.(string)
	r, ok := parseURL(s, defaultPort)
	host, _, err := HostPort(r.Addr)
	return r, ok && err == nil && host != ""
}

// routeScheme reports whether scheme is accepted in the URL of a route. nats-server ignores the
// scheme, so existing configuration files use many different ones.
func routeScheme(scheme string) bool {
	return strings.HasPrefix(scheme, "nats") || slices.Contains([]string{"route", "tcp", "tls"}, scheme)
}

// parseURL splits a route's or a listener's URL. It checks neither host nor port.
func parseURL(s string, defaultPort int) (Route, bool) {
	if !strings.Contains(s, "://") {
		s = "nats-route://" + s
	}
	u, err := url.Parse(s)
	if err != nil || u.Host == "" || u.Path != "" && u.Path != "/" || !routeScheme(u.Scheme) {
		return Route{}, false
	}
	port := u.Port()
	if port == "" {
		port = strconv.Itoa(defaultPort)
	}
	r := Route{Addr: net.JoinHostPort(u.Hostname(), port)}
	if u.User != nil {
		r.User = u.User.Username()
		r.Password, _ = u.User.Password()
	}
	return r, true
}
