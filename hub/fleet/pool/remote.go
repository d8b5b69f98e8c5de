package pool

import (
	"context"
	"maps"
	"slices"
	"time"

	"petiole/hub/cluster/routes"
	"petiole/hub/fleet/tracker"
	"petiole/internal/fleet"
)

// findOwner returns the one of the nodes that runs the tracker, or "".
func findOwner(m *routes.Mesh, nodes []routes.Peer) string {
	since := callEach[time.Time](m, nodes, serviceSince, nil)
	if len(since) == 0 {
		return ""
	}
	return slices.MinFunc(slices.Sorted(maps.Keys(since)), func(a, b string) int { return since[a].Compare(since[b]) })
}

// RemoteReport returns the tracker's report to a node that accepts no edges, and may lack JetStream. It
// returns false if no node tracks edges.
func RemoteReport(m *routes.Mesh) (fleet.Report, bool) {
	owner := findOwner(m, m.Peers())
	if owner == "" {
		return fleet.Report{}, false
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*callTimeout)
	defer cancel()
	r, err := routes.CallJSON[fleet.Report](ctx, m, owner, serviceReport, nil)
	if err != nil {
		return fleet.Report{}, false
	}
	r.Hub.Streams = tracker.Streams(r.Edges, func(streams []fleet.Stream) []fleet.Stream {
		nodes := append([]routes.Peer{{Name: m.Name()}}, m.Peers()...)
		return joined(callEach[[]fleet.Stream](m, nodes, serviceStreams, streams))
	})
	return r, true
}
