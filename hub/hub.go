// Package hub assembles the hub: the parts that make an [app.Node] accept edges and join a cluster,
// and the admin commands that they serve. Start one with [app.Start] and [Program].
package hub

import (
	"petiole/internal/app"
	"petiole/internal/config"
)

// Options hold what only the owner of the process may decide. A hub inside another program uses the
// zero value.
type Options struct {
	// TuneGC is called when the hub begins to listen for edges, and stop when it ends. links returns
	// the number of connected edges, and crowded reports whether many are connecting at once.
	TuneGC func(links func() int, crowded func() bool) (stop func())
}

// Program returns the parts that make a node a hub.
func Program(o Options) app.Program {
	return app.Program{Program: config.Hub, Link: o.startLink, Cluster: newClusterMember}
}
