package app

import (
	"petiole/internal/config"
	"petiole/internal/jetstream"
	"petiole/sync/feed"
)

// importsEdge is the edge's service for imports, which are local copies of the hub's streams.
type importsEdge struct {
	*feed.Edge
	unfollow func() // stops passing changes of the link settings to the service
}

// newImports returns the service that maintains the edge's imports (its copies of the hub's
// streams). The service normally deletes imports that are no longer configured. It keeps them if
// the edge starts with neither a configuration file nor a plan from the hub.
func (n *Node) newImports(c *config.Config, write jetstream.ImportWriter, states feed.StateStore) importsEdge {
	return importsEdge{Edge: feed.NewEdge(feed.EdgeOptions{Engine: n.Engine, KeepUnlisted: c.Path == "" && c.Plan == nil, Write: write, States: states, Log: n.Log})}
}

func (i importsEdge) close() {
	i.unfollow()
	i.Close()
}

// deleteImports deletes the edge's imports (its copies of the hub's streams). It is called when no
// hub is configured, and does nothing if the edge runs without a configuration file.
func (n *Node) deleteImports(c *config.Config) {
	if n.Engine != nil && c.Path != "" {
		feed.DeleteImports(feed.EdgeOptions{Engine: n.Engine, Log: n.Log})
	}
}
