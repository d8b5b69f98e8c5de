package pool

import (
	"context"

	"petiole/node/ops/admin"
)

const serviceWhy = "edges.why"

func (m *Member) serveWhy() {
	serveListener(m, serviceWhy, func(_ context.Context, l *Listener, q admin.WhyRequest) ([]admin.Path, error) {
		if l.Explain == nil {
			return nil, errNoListener
		}
		return l.Explain(q), nil
	})
}

// Why returns the results of [ListenerOptions.Explain] from all nodes that respond. It leaves out
// empty results.
func (l *Listener) Why(q admin.WhyRequest) (byNode [][]admin.Path) {
	for _, paths := range callAll[[]admin.Path](l, serviceWhy, q) {
		if len(paths) > 0 {
			byNode = append(byNode, paths)
		}
	}
	return byNode
}
