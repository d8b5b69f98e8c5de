package hub

import (
	"context"
	"time"

	"petiole/hub/cluster/routes"
	"petiole/hub/fleet/pool"
	"petiole/internal/fleet/completeness"
	"petiole/node"
)

const omissionsService = "fleet.omissions"

// serveOmissions answers the nodes that accept no edges. It must run before the mesh starts.
func serveOmissions(n *node.Node, m *routes.Mesh) {
	routes.ServeJSON(m, omissionsService, func(context.Context, any) ([]completeness.Omission, error) {
		e, ok := n.Edges().(edgeServer)
		if !ok {
			return nil, pool.ErrNoTracker
		}
		return e.suspects(), nil
	})
}

// ownOmissions returns the edges that this cluster's books may omit.
func ownOmissions(ctx context.Context, n *node.Node) ([]completeness.Omission, error) {
	list, err := clusterSuspects(ctx, n)
	if len(list) == 0 {
		return nil, err
	}
	all, err := ownStatements(ctx, n, completeness.Query{From: time.Now()}) // only their names count
	return completeness.Unexplained(list, all), err
}

// clusterSuspects is [edgeServer.suspects] for any node.
func clusterSuspects(ctx context.Context, n *node.Node) ([]completeness.Omission, error) {
	if e, ok := n.Edges().(edgeServer); ok {
		return e.suspects(), nil
	}
	member := clusterNode(n)
	if member == nil {
		return nil, nil
	}
	tracker := pool.TrackerNode(member.Mesh)
	if tracker == "" { // ownStatements decides whether that is an error
		return nil, nil
	}
	return routes.CallJSON[[]completeness.Omission](ctx, member.Mesh, tracker, omissionsService, nil)
}

// suspects returns the cluster's mistyped exports and unknown edges, even if a book shows them.
func (e edgeServer) suspects() []completeness.Omission {
	list := e.impact.Typos()
	for _, m := range e.invited.Strangers(e.scope.RefusedEdges()) {
		const advice = "the hub refuses it: invite it again if it is yours, as after a restore, or else run `hub edges forget` with its name"
		list = append(list, completeness.Omission{Name: completeness.Name{Edge: m.Name}, Cause: completeness.UnknownEdge, Advice: advice})
	}
	return list
}
