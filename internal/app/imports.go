package app

import (
	"petiole/internal/config"
	"petiole/sync/feed"
)

// importsEdge is the edge's end of the link feed.
type importsEdge struct {
	*feed.Edge
	unfollow func() // stops following the link settings
}

// newImports returns the service that keeps the edge's imports. A start with neither a
// configuration file nor a plan deletes none, nor does one with an unreadable plan.
func (n *Node) newImports(c *config.Config) importsEdge {
	return importsEdge{Edge: feed.NewEdge(feed.EdgeOptions{Engine: n.Engine, KeepUnlisted: c.Path == "" && c.Plan == nil || c.PlanUnknown(), Log: n.Log})}
}

func (i importsEdge) close() {
	i.unfollow()
	i.Close()
}

// deleteImports deletes the imports of an edge whose configuration file names no hub.
func (n *Node) deleteImports(c *config.Config) {
	if n.Engine != nil && c.Path != "" {
		feed.DeleteImports(feed.EdgeOptions{Engine: n.Engine, Log: n.Log})
	}
}
