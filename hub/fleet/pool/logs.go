package pool

import (
	"context"
	"iter"

	"petiole/hub/cluster/routes"
	"petiole/hub/logs"
)

const serviceLogs = "edges.logs"

// SetLogs names the keeper that answers the calls of CallLogs on this node.
func (m *Member) SetLogs(k *logs.Keeper) { m.logs.Store(k) }

func (m *Member) serveLogs() {
	routes.ServeJSON(m.o.Mesh, serviceLogs, func(ctx context.Context, c logs.Call) (logs.Answer, error) {
		switch k := m.logs.Load(); {
		case k != nil:
			return k.Serve(ctx, c), nil
		case c.Keep != nil:
			return logs.Answer{}, errNoListener
		}
		return logs.Answer{}, nil // a node without edges has no copy
	})
}

// CallLogs is [logs.Options.CallAll]. A node that is down answers with an error.
func (m *Member) CallLogs(ctx context.Context, c logs.Call) iter.Seq[logs.Answer] {
	return func(yield func(logs.Answer) bool) {
		nodes := map[string]bool{m.o.Mesh.Name(): true}
		for _, n := range m.o.Cluster.State().Nodes {
			nodes[n.Name] = true
		}
		answers := make(chan logs.Answer, len(nodes))
		for node := range nodes {
			go func() {
				a, err := routes.CallJSON[logs.Answer](ctx, m.o.Mesh, node, serviceLogs, c)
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
