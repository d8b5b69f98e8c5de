package gateway

import (
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"time"

	"petiole/hub/internal/peering"
	"petiole/hub/mesh"
)

// remote is another cluster, connected or not.
type remote struct {
	Remote
	configured bool
	sent       peering.Traffic

	// Guarded by the gateway's lock.
	addrs   []string  // of its nodes, as last heard
	seen    time.Time // when it was last connected to this or any other node
	trouble string    // why it is not connected
	catalog catalog
}

// forgetAfter is how long a discovered cluster and its catalog outlive the last sign of it.
const forgetAfter = time.Hour

// keep holds a connection to one node of a cluster. It tries the known addresses in turn, from a
// random one, which spreads the connections over the nodes.
func (g *Gateway) keep(r *remote) {
	var logged time.Time
	for turn := rand.Uint(); ; turn++ {
		o, err := g.dial(r, turn)
		if err == nil {
			if err = o.serve(); o.ready.Load() {
				logged = time.Time{}
			}
		}
		if !g.failed(r, err) {
			return
		}
		if time.Since(logged) > g.o.Timing.Forget {
			logged = time.Now()
			g.log.Warn("another cluster is not connected", "cluster", r.Name, "reason", err.Error())
		}
		if !peering.Sleep(g.ctx, g.o.Timing.Pause(err)) {
			return
		}
	}
}

// failed records why a cluster is not connected, and reports whether to try again.
func (g *Gateway) failed(r *remote, err error) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	r.trouble = err.Error()
	if !r.configured && time.Since(r.seen) > forgetAfter {
		delete(g.remotes, r.Name)
		return false
	}
	return g.running
}

func (g *Gateway) dial(r *remote, turn uint) (*outbound, error) {
	targets := g.targets(r)
	if len(targets) == 0 {
		return nil, peering.Refuse("no address is known: add `urls` to its entry in `gateways`")
	}
	c, h, err := g.endpoint.Dial(g.ctx, targets[turn%uint(len(targets))], g.hello())
	if err != nil {
		return nil, err
	}
	if h.Cluster != r.Name {
		c.Close()
		return nil, peering.Refuse("the node at %s belongs to cluster %q: correct `name` or `urls` in `gateways`", c.Remote(), h.Cluster)
	}
	return newOutbound(g, r, c, h), nil
}

// targets lists the configured and the discovered addresses of a cluster. Discovered ones take
// the credentials of the first configured one. An IP address also takes its host name, for the
// certificate check.
func (g *Gateway) targets(r *remote) (list []peering.Target) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	var first mesh.Route
	for _, route := range r.Routes {
		first, list = r.Routes[0], append(list, peering.Target{Route: route, TLS: r.TLS})
	}
	for _, addr := range r.addrs {
		if slices.ContainsFunc(r.Routes, func(o mesh.Route) bool { return o.Addr == addr }) {
			continue
		}
		to := peering.Target{Route: first, At: addr, TLS: r.TLS}
		if hasHostName(addr) || !hasHostName(first.Addr) {
			to.Addr = addr
		}
		list = append(list, to)
	}
	return list
}

func hasHostName(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	return err == nil && net.ParseIP(host) == nil
}

// markConnected publishes a connection whose initial interest is complete.
func (g *Gateway) markConnected(o *outbound) {
	g.mu.Lock()
	defer g.mu.Unlock()
	list := append(slices.Clone(*g.connected.Load()), o)
	slices.SortFunc(list, func(a, b *outbound) int { return strings.Compare(a.hello.Cluster, b.hello.Cluster) })
	g.connected.Store(&list)
	g.poke()
}

// markGone undoes markConnected.
func (g *Gateway) markGone(o *outbound) {
	g.mu.Lock()
	defer g.mu.Unlock()
	list := slices.DeleteFunc(slices.Clone(*g.connected.Load()), func(c *outbound) bool { return c == o })
	g.connected.Store(&list)
	o.remote.seen = time.Now()
}
