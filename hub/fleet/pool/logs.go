package edgepool

import (
	"context"
	"iter"

	"petiole/hub/logs"
	"petiole/hub/cluster/routes"
)

const serviceLogs = "edges.logs"

// SetLogs names the keeper that answers the calls of CallLogs on this node.
func (m *Member) SetLogs(k *edgelogs.Keeper) { m.logs.Store(k) }

func (m *Member) serveLogs() {
	mesh.ServeJSON(m.o.Mesh, serviceLogs, func(ctx context.Context, c edgelogs.Call) (edgelogs.Answer, error) {
		switch k := m.logs.Load(); {
		case k != nil:
			return k.Serve(ctx, c), nil
		case c.Keep != nil:
			return edgelogs.Answer{}, errNoListener
		}
		return edgelogs.Answer{}, nil // a node without edges has no copy
	})
}

// CallLogs is [edgelogs.Options.CallAll]. A node that is down answers with an error.
func (m *Member) CallLogs(ctx context.Context, c edgelogs.Call) iter.Seq[edgelogs.Answer] {
	return func(yield func(edgelogs.Answer) bool) {
		nodes := map[string]bool{m.o.Mesh.Name(): true}
		for _, n := range m.o.Cluster.State().Nodes {
			nodes[n.Name] = true
		}
		answers := make(chan edgelogs.Answer, len(nodes))
		for node := range nodes {
			go func() {
				a, err := mesh.CallJSON[edgelogs.Answer](ctx, m.o.Mesh, node, serviceLogs, c)
				if err != nil {
					a.Error = err.Error()
				}
				a.Node = "node " + node
				answers <- a
			}()
		}
		for range nodes {
			if !yield(<-answers) {
				return
			}
		}
	}
}
