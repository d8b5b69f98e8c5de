package explain

import (
	"cmp"
	"time"

	"petiole/internal/fleet"
	"petiole/node/ops/admin"
	"petiole/node/ops/why"
	"petiole/sync/live"
)

// Local explains the links of one node.
type Local struct {
	Node Node
	Link interface {
		Fleet(now time.Time) []fleet.Edge
	}
	Live *live.Hub
}

// Why explains how a message on q.Subject reaches the edges that are connected to this node.
// The first path in the result has one step for each edge that the subject concerns. If q names an
// edge, a second path follows a message that is published at that edge.
func (h Local) Why(q admin.WhyRequest) []admin.Path {
	paths := []admin.Path{{}}
	x, err := h.Node.Explain(q.Account, q.Subject)
	if err != nil { // this node does not know the account, so none of the account's edges is connected here
		return paths
	}
	exports := map[string][]fleet.Export{} // by device key
	for _, edge := range h.Link.Fleet(time.Now()) {
		if edge.Account == q.Account {
			exports[edge.ID] = edge.Exports
		}
	}
	for _, l := range h.Live.All(q.Account) {
		name := l.Identity().Name
		if q.Edge != "" && name != q.Edge {
			continue
		}
		down := l.Outgoing(cmp.Or(x.MappedTo, q.Subject), why.Offered(x, q.Account, name))
		if q.Edge != "" || down != live.Uncovered {
			paths[0].Steps = append(paths[0].Steps, why.CrossingStep("edge "+name, toExportedStream(down, exports[l.Identity().EdgeID])))
		}
		paths[0].Steps = append(paths[0].Steps, why.StoppedSteps("edge "+name, l.Stopped(), x, cmp.Or(x.MappedTo, q.Subject))...)
		if q.Edge != "" {
			up, arrived := l.Incoming(q.Subject)
			paths = append(paths, fromExportedStream("edge "+name, up, arrived, exports[l.Identity().EdgeID]))
		}
	}
	return paths
}
