// Package host is what a feature may ask of its hub. Each answer holds for a single hub and for a cluster, so a feature
// need not know which of the two it runs in.
//
//	feature.go   what a feature implements
//	streams.go   streams, wherever they are
//	call.go      typed calls between nodes and clusters
//	listener.go  this node's listener for edges; scope.go reaches the edges of all nodes
package host

import (
	"context"
	"errors"
	"slices"

	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/routes"
	"petiole/hub/fleet/ingest"
	"petiole/hub/fleet/pool"
	"petiole/hub/fleet/registry"
	"petiole/hub/fleet/tracker"
	"petiole/hub/host/member"
	"petiole/internal/fleet/completeness"
	"petiole/internal/nats/access/accounts"
	"petiole/node"
	"petiole/sync/imports"
)

// Host is one node of a hub. The features get it before the node has opened anything, so at that time they may only
// declare their calls.
type Host struct {
	*node.Node
	clustered bool
	member    *member.Node // nil at a single hub, and before Join
	joining   []func(*member.Node)
}

// New returns the host of a node that is about to start. A hub with a gateway is a cluster, even of one node.
func New(n *node.Node) *Host {
	c := n.Config()
	return &Host{Node: n, clustered: c.Cluster != nil || c.Gateway != nil}
}

// Clustered reports whether the hub is a cluster. It is for code that assembles the hub, or is about clusters.
func (h *Host) Clustered() bool { return h.clustered }

// Member returns the node's part in its cluster, or nil. It is for the same code as Clustered.
func (h *Host) Member() *member.Node { return h.member }

// OnJoin runs serve before the node connects to others. A single hub never runs it.
func (h *Host) OnJoin(serve func(*member.Node)) { h.joining = append(h.joining, serve) }

// Join makes the node a member of its cluster. m must not be started yet.
func (h *Host) Join(m *member.Node) {
	h.member = m
	for _, serve := range h.joining {
		serve(m)
	}
}

// Gateway returns the way to the other clusters, or nil.
func (h *Host) Gateway() *gateway.Gateway {
	if h.member == nil {
		return nil
	}
	return h.member.Gateway
}

// Nodes names this node, and the cluster's other nodes with a store, running or not. A single hub's name is "".
func (h *Host) Nodes() []string {
	if h.member == nil {
		return []string{""}
	}
	names := []string{h.member.Mesh.Name()}
	for _, n := range h.member.Cluster.State().Nodes {
		if n.Name != names[0] {
			names = append(names, n.Name)
		}
	}
	return names
}

// Peers returns the other nodes that have a store, and are up.
func (h *Host) Peers() []routes.Peer {
	if h.member == nil {
		return nil
	}
	nodes := h.Nodes()
	return slices.DeleteFunc(h.member.Mesh.Peers(), func(p routes.Peer) bool { return !slices.Contains(nodes, p.Name) })
}

// SettleInterest waits until the nodes that may hold a stream know this node's subscriptions, or until ctx ends.
func (h *Host) SettleInterest(ctx context.Context, account, stream string) {
	if h.member == nil {
		return
	}
	_ = h.member.Mesh.Settle(ctx) // a silent node must not stop the caller
	if h.Streams().Home(account, stream) != "" {
		h.member.SettleGateways(ctx)
	}
}

// pool returns the node's part in the cluster's edges. It is nil at a single hub, and without JetStream.
func (h *Host) pool() *pool.Member {
	if h.member == nil {
		return nil
	}
	return h.member.Edges
}

// Stores are the parts of a hub that hold and serve its edges' data.
type Stores struct {
	Registry *registry.Registry // who may link
	Targets  *ingest.Targets    // the streams that edges fill
	Imports  *imports.Hub       // the streams that edges read
}

// Stores returns them, or the zero value. A single hub has them only while it accepts edges.
func (h *Host) Stores() Stores {
	if p := h.pool(); p != nil {
		return Stores{p.Registry, p.Targets, p.Imports}
	}
	if l := h.Listener(); l != nil {
		return l.Stores
	}
	return Stores{}
}

// Registry is [Stores.Registry].
func (h *Host) Registry() *registry.Registry { return h.Stores().Registry }

// SharesEdges reports whether other nodes or clusters may accept edges, and track them.
func (h *Host) SharesEdges() bool { return h.clustered }

// Statements asks this cluster's tracker. A cluster that has never had an edge needs none.
func (h *Host) Statements(ctx context.Context, q completeness.Query) (list []completeness.Statement, err error) {
	err = pool.ErrNoTracker
	if h.member != nil {
		list, err = pool.Statements(ctx, h.member.Mesh, q)
	} else if l := h.Listener(); l != nil {
		list, err = l.Scope.(singleScope).Statements(q)
	}
	if errors.Is(err, pool.ErrNoTracker) && h.neverHadEdges() {
		return nil, nil
	}
	return list, err
}

func (h *Host) neverHadEdges() bool {
	return h.Config().Edges == nil && (h.Engine == nil || h.Streams().Config(accounts.Global, tracker.CompletenessStream) == nil)
}
