package gateway

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"petiole/hub/cluster/peering"
	"petiole/hub/cluster/routes"
	"petiole/internal/base/retry"
)

// remote is another cluster, connected or not.
type remote struct {
	Remote
	configured bool
	captures   *captures
	sent       peering.Traffic
	dropped    atomic.Uint64 // counts the messages dropped between the two clusters, including received ones that were still queued when a connection ended

	// Guarded by Gateway.mu.
	addrs   []string  // the last reported addresses of the cluster's nodes
	size    int       // the highest number of nodes that a recent report has listed for the cluster
	sized   time.Time // when a report last listed as many nodes as the field size says
	seen    time.Time // when the cluster was last connected to this node or to any other node
	trouble string    // why the cluster is not connected
	catalog catalog
	heard   bool // the cluster has sent its catalog since this node started; a saved one may be outdated
}

// forgetAfter is how long a discovered cluster and its list of streams are remembered after the
// cluster was last seen.
const forgetAfter = time.Hour

// keepConnected maintains a connection to one node of a cluster. It tries the known addresses in
// turn, starting at a random one, which spreads the connections over the nodes.
func (g *Gateway) keepConnected(r *remote) {
	var logged time.Time
	for turn := rand.Uint(); ; turn++ {
		o, err := g.dialNext(r, turn)
		for o != nil {
			better := make(chan *outbound, 1)
			g.wg.Go(func() { better <- g.findBetter(o) })
			if err = o.serve(); o.ready.Load() {
				logged = time.Time{}
			}
			o = <-better
		}
		if !g.failed(r, err) {
			return
		}
		if time.Since(logged) > g.o.Timing.Forget {
			logged = time.Now()
			g.log.Warn("another cluster is not connected", "cluster", r.Name, "reason", err.Error())
		}
		if !retry.Sleep(g.ctx, g.o.Timing.Pause(err)) {
			return
		}
	}
}

// dropDiscovered disconnects from the clusters that are not configured, and forgets their addresses.
func (g *Gateway) dropDiscovered() {
	g.mu.Lock()
	for _, r := range g.remotes {
		if !r.configured {
			r.addrs, r.size = nil, 0
		}
	}
	g.mu.Unlock()
	for _, o := range *g.connected.Load() {
		if !o.remote.configured {
			o.end(errors.New("the gateway's login has changed, so every discovered cluster must log in again"))
		}
	}
}

// findBetter looks for a node of the remote cluster that is connected to more of that cluster's
// nodes than the node at the other end of o is. If it finds one, it closes o and returns the new
// connection. It dials only while the current node is missing some of its cluster's nodes. It
// returns nil if o ends first.
func (g *Gateway) findBetter(o *outbound) *outbound {
	for retry.Sleep(o.ctx, g.o.Timing.Silence) {
		for _, to := range g.targets(o.remote) {
			g.mu.RLock()
			reached, size := len(o.view), max(o.remote.size, len(o.remote.Routes))
			g.mu.RUnlock()
			if reached >= size || !o.ready.Load() {
				break
			}
			if next, err := g.dial(o.ctx, o.remote, to, reached); err == nil {
				o.end(errors.New("another node reaches more of the cluster"))
				return next
			}
		}
	}
	return nil
}

// failed records why a cluster is not connected, and reports whether to try again.
func (g *Gateway) failed(r *remote, err error) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	r.trouble = err.Error()
	if !r.configured && time.Since(r.seen) > forgetAfter {
		g.removeRemote(r)
		return false
	}
	return g.running
}

func (g *Gateway) dialNext(r *remote, turn uint) (*outbound, error) {
	targets := g.targets(r)
	if len(targets) == 0 {
		return nil, peering.Refuse("no address is known: add `urls` to its entry in `gateways`")
	}
	return g.dial(g.ctx, r, targets[turn%uint(len(targets))], 0)
}

// dial connects to a node of another cluster. That node accepts only if the number of nodes that it
// is connected to in its own cluster, itself included, is greater than the argument reached.
func (g *Gateway) dial(ctx context.Context, r *remote, to peering.Target, reached int) (*outbound, error) {
	hello := g.hello()
	hello.Reached, to.TLS = reached, r.TLS
	c, h, err := g.endpoint.Dial(ctx, to, hello)
	if err != nil {
		return nil, err
	}
	if h.Cluster != r.Name {
		c.Close()
		return nil, peering.Refuse("the node at %s belongs to cluster %q: correct `name` or `urls` in `gateways`", c.Remote(), h.Cluster)
	}
	return newOutbound(g, r, to, c, h), nil
}

// targets lists the configured and the discovered addresses of a cluster.
func (g *Gateway) targets(r *remote) (list []peering.Target) {
	g.mu.RLock()
	defer g.mu.RUnlock()
	for _, route := range r.Routes {
		list = append(list, peering.Target{Route: route})
	}
	for _, addr := range r.addrs {
		if !slices.ContainsFunc(r.Routes, func(o routes.Route) bool { return o.Addr == addr }) {
			list = append(list, peering.Discovered(addr, r.Routes))
		}
	}
	return list
}

// markConnected adds a connection to the list of connected clusters, once the other cluster's
// initial subscriptions have all arrived.
func (g *Gateway) markConnected(o *outbound) {
	g.mu.Lock()
	defer g.mu.Unlock()
	list := append(slices.Clone(*g.connected.Load()), o)
	slices.SortFunc(list, func(a, b *outbound) int { return strings.Compare(a.hello.Cluster, b.hello.Cluster) })
	g.connected.Store(&list)
	g.poke()
	if g.onConnected != nil {
		g.onConnected()
	}
}

// markGone undoes markConnected.
func (g *Gateway) markGone(o *outbound) {
	g.mu.Lock()
	defer g.mu.Unlock()
	list := slices.DeleteFunc(slices.Clone(*g.connected.Load()), func(c *outbound) bool { return c == o })
	g.connected.Store(&list)
	o.remote.seen = time.Now()
}
