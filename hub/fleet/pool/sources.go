package pool

import (
	"context"

	"petiole/hub/cluster/routes"
	"petiole/sync/link"
)

const serviceSources = "edges.sources"

func (m *Member) serveSources() {
	serveListener(m, serviceSources, func(ctx context.Context, l *Listener, c link.SourcesCall) ([]byte, error) {
		return l.Hub.AskSources(ctx, c)
	})
}

// AskSources is [link.Hub.AskSources] at the node that has the edge's link.
func (l *Listener) AskSources(ctx context.Context, node string, c link.SourcesCall) ([]byte, error) {
	return routes.CallJSON[[]byte](ctx, l.m.o.Mesh, node, serviceSources, c)
}
