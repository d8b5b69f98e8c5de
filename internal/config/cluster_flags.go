package config

import (
	"cmp"
	"fmt"
	"strings"

	"petiole/internal/nats/access/secret"
)

// ClusterFlag is one of nats-server's flags that set a key of the cluster block.
type ClusterFlag struct {
	Name, Usage string
	Bool        bool
	accepts     string
	set         func(c *Config, text string) (ok bool)
}

// ClusterFlags lists the command-line flags for the cluster block. Apply them in the order of this
// list, because the first, --cluster, creates the block that the others modify.
var ClusterFlags = []ClusterFlag{
	{Name: "cluster", Usage: "`URL` where this node accepts the other nodes", accepts: "nats://host:port or nats://" + secret.ExampleLogin + "host:port", set: setClusterURL},
	{Name: "routes", Usage: "`URLs` of other nodes, separated by commas", accepts: "URLs such as nats://host:6222, separated by commas", set: setRoutes},
	{Name: "cluster_name", Usage: "`name` of the cluster", accepts: "a name without blanks", set: func(c *Config, text string) bool {
		c.Cluster.Name = text
		return text != "" && !strings.ContainsAny(text, " \t\r\n")
	}},
	{Name: "cluster_advertise", Usage: "`host:port` where the other nodes reach this one", set: func(c *Config, text string) bool {
		c.Cluster.Advertise = text // checkCluster validates the address later
		return true
	}},
	{Name: "no_advertise", Usage: "hide this node's client address from clients", Bool: true, set: func(c *Config, text string) bool {
		c.Cluster.NoAdvertise = text == "true"
		return true
	}},
	{Name: "connect_retries", Usage: "has no effect; accepts a `number` for compatibility", set: func(c *Config, _ string) bool {
		c.Warnings = append(c.Warnings, &Problem{Key: "--connect_retries", What: "has no effect", Remedy: connectionIgnored["connect_retries"]})
		return true
	}},
}

// Apply overrides c with the flag's value. Errors omit the value, because URLs hold passwords.
func (f *ClusterFlag) Apply(c *Config, text string) error {
	if c.Cluster == nil {
		if f.Name != "cluster" {
			return fmt.Errorf("--%s needs a cluster: add --cluster nats://HOST:%d", f.Name, DefaultClusterPort)
		}
		c.Cluster = &Cluster{}
	}
	if !f.set(c, text) {
		return fmt.Errorf("--%s: bad value; accepted: %s", f.Name, f.accepts)
	}
	return nil
}

// setClusterURL applies the --cluster flag. If the URL has no login, it keeps the login from the
// configuration file. nats-server drops that login, and then accepts any peer.
func setClusterURL(c *Config, text string) bool {
	text, anyPort := strings.CutSuffix(text, ":-1")
	r, ok := parseURL(text, DefaultClusterPort)
	host, port, err := HostPort(r.Addr)
	if !ok || err != nil || (r.User == "") != (r.Password == "") {
		return false
	}
	if anyPort {
		port = -1
	}
	l := &c.Cluster.Listener
	l.Host, l.Port = cmp.Or(host, AllAddresses), port
	if r.User != "" {
		l.User, l.Password = r.User, r.Password
	}
	return true
}

func setRoutes(c *Config, text string) bool {
	c.Cluster.Routes = nil
	for _, item := range strings.FieldsFunc(text, func(r rune) bool { return r == ',' }) {
		r, ok := parseRoute(strings.TrimSpace(item), DefaultClusterPort)
		if !ok {
			return false
		}
		c.Cluster.Routes = append(c.Cluster.Routes, r)
	}
	return true
}

// CheckCluster validates cluster settings that come only from flags. If there is a configuration
// file, [Load] validates them instead.
func (c *Config) CheckCluster() error {
	var d decoder
	d.checkCluster(c, func(key string) value { return value{key: "--" + strings.ReplaceAll(key, ".", "_")} })
	if len(d.problems) > 0 {
		return &Error{Problems: d.problems}
	}
	return nil
}
