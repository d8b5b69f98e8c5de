package edgepool

import (
	"context"
	"maps"
	"slices"
	"time"

	"petiole/hub/fleet/tracker"
	"petiole/hub/cluster/routes"
	"petiole/internal/fleet"
)

// findOwner returns the one of the nodes that runs the tracker, or "".
func findOwner(m *mesh.Mesh, nodes []mesh.Peer) string {
	since := callEach[time.Time](m, nodes, serviceSince, nil)
	if len(since) == 0 {
		return ""
	}
	return slices.MinFunc(slices.Sorted(maps.Keys(since)), func(a, b string) int { return since[a].Compare(since[b]) })
}

// RemoteReport returns the tracker's report to a node that accepts no edges, and may lack JetStream. It
// returns false if no node tracks edges.
func RemoteReport(m *mesh.Mesh) (fleet.Report, bool) {
	owner := findOwner(m, m.Peers())
	if owner == "" {
		return fleet.Report{}, false
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*callTimeout)
	defer cancel()
	r, err := mesh.CallJSON[fleet.Report](ctx, m, owner, serviceReport, nil)
	if err != nil {
		return fleet.Report{}, false
	}
	r.Hub.Streams = edges.Streams(r.Edges, func(streams []fleet.Stream) []fleet.Stream {
		nodes := append([]mesh.Peer{{Name: m.Name()}}, m.Peers()...)
		return joined(callEach[[]fleet.Stream](m, nodes, serviceStreams, streams))
	})
	return r, true
}
