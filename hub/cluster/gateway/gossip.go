package gateway

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"petiole/hub/cluster/peering"
	"petiole/hub/cluster/routes"
	"petiole/internal/base/retry"
)

// gossipService is the service through which a node sends the gateway addresses that it knows to
// the other nodes of its cluster.
const gossipService = "gateway.gossip"

// maxAddrs bounds the addresses that are kept for a cluster.
const maxAddrs = 32

// directory holds the gateway addresses that a node knows.
type directory struct {
	Self     string   `json:"self"`
	Siblings []string `json:"siblings,omitempty"` // the other nodes of the sender's cluster
	// Clusters lists only connected clusters, so that all nodes eventually forget a cluster that is
	// gone.
	Clusters map[string][]string `json:"clusters,omitempty"`
}

func (g *Gateway) poke() {
	select {
	case g.wake <- struct{}{}:
	default:
	}
}

// gossip sends the known gateway addresses to all connected nodes, after each change and
// periodically.
func (g *Gateway) gossip() {
	for g.ctx.Err() == nil {
		peers := g.peers()
		doc, _ := json.Marshal(g.directory(peers)) // cannot fail: only strings
		for _, o := range *g.connected.Load() {
			o.out.Send(peering.TypeNodes, doc)
		}
		for _, in := range g.accepted() {
			in.out.Send(peering.TypeNodes, doc)
		}
		for _, p := range peers {
			// A failed call is ignored: the other node either has no gateway, or gets the addresses
			// when it reconnects.
			g.wg.Go(func() { _, _ = g.o.Mesh.Call(g.ctx, p.Name, gossipService, doc) })
		}
		retry.Sleep(g.ctx, g.o.Timing.Beat/20) // pause briefly, so that a burst of changes is sent as one update
		select {
		case <-g.wake:
		case <-time.After(g.o.Timing.Forget / 2):
		case <-g.ctx.Done():
		}
	}
}

func (g *Gateway) peers() []routes.Peer {
	if g.o.Mesh == nil {
		return nil
	}
	return g.o.Mesh.Peers()
}

func (g *Gateway) directory(peers []routes.Peer) directory {
	d := directory{Self: g.endpoint.Advertised(), Clusters: map[string][]string{}}
	g.mu.RLock()
	defer g.mu.RUnlock()
	for _, p := range peers {
		if addr := g.siblings[p.Name]; addr != "" {
			d.Siblings = append(d.Siblings, peering.Reachable(addr, p.Addr))
		}
	}
	for _, o := range *g.connected.Load() {
		d.Clusters[o.remote.Name] = o.view
	}
	return d
}

// onSiblingGossip handles the gateway addresses that another node of this cluster has sent through
// gossipService.
func (g *Gateway) onSiblingGossip(_ context.Context, from string, req []byte) ([]byte, error) {
	var d directory
	if err := peering.DecodeJSON(req, &d); err != nil {
		return nil, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.siblings[from] != d.Self {
		g.siblings[from] = d.Self
		g.poke()
	}
	for name, addrs := range d.Clusters {
		g.hintLocked(name, addrs)
	}
	return nil, nil
}

// onRemoteGossip handles the gateway addresses that a node of another cluster has sent. For the
// addresses of that cluster itself, the node that this node has dialled there is authoritative.
func (g *Gateway) onRemoteGossip(l *link, d *directory) {
	addrs := slices.Sorted(slices.Values(append(d.Siblings, l.hello.Addr)))
	g.mu.Lock()
	defer g.mu.Unlock()
	if o := g.byName(l.hello.Cluster); o != nil && &o.link == l {
		o.remote.learn(addrs, true)
		if !slices.Equal(l.view, addrs) {
			g.poke()
		}
	}
	l.view = addrs
	if _, dials := d.Clusters[g.o.Cluster]; dials {
		l.oneWay = time.Time{}
	} else if l.oneWay.IsZero() {
		l.oneWay = time.Now()
	}
	g.hintLocked(l.hello.Cluster, addrs)
	for name, addrs := range d.Clusters {
		g.hintLocked(name, addrs)
	}
}

// hintLocked records a cluster's addresses as reported by any node. It starts to dial the cluster
// if it is new.
func (g *Gateway) hintLocked(cluster string, addrs []string) {
	if len(addrs) == 0 || cluster == g.o.Cluster || !g.allows(cluster) {
		return
	}
	r := g.remotes[cluster]
	if r == nil {
		r = &remote{Name: cluster}
		g.addRemote(r)
		if g.running {
			g.wg.Go(func() { g.keepConnected(r) })
		}
	}
	r.seen = time.Now()
	if g.byName(cluster) == nil || len(addrs) > r.size {
		r.learn(addrs, false)
	}
}

// learn records the addresses that were reported for a remote cluster. A report from the node that
// this node has dialled there replaces the known addresses, unless it lists fewer nodes than a
// recent report did. In that case the dialled node may itself be cut off from its cluster.
func (r *remote) learn(addrs []string, dialled bool) {
	if len(addrs) >= r.size || dialled && time.Since(r.sized) > forgetAfter {
		r.size, r.sized = len(addrs), time.Now()
		if dialled {
			r.addrs = nil
		}
	}
	for _, addr := range addrs {
		if !slices.Contains(r.addrs, addr) {
			r.addrs = append(r.addrs, addr)
		}
	}
	r.addrs = r.addrs[max(0, len(r.addrs)-maxAddrs):]
}
