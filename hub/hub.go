// Package hub assembles the hub: the parts that make an [app.Node] accept edges and join a cluster.
// Start one with [app.Start] and [Program].
package hub

import (
	"context"
	"os"
	"path/filepath"

	"petiole/internal/app"
	"petiole/internal/config"
	"petiole/sync/auth"
)

// Program returns the parts that make a node a hub.
func Program() app.Program {
	return app.Program{Program: config.Hub, Validate: checkSinks, Hooks: hooks}
}

func hooks(n *app.Node) app.Hooks {
	warnOfEdgeStore(n)
	sinks, deliveries, kept := &sinks{node: n}, &deliveries{node: n}, new(keptForRestart)
	return app.Hooks{
		Cluster:   newClusterMember(n.Config(), sinks),
		StartLink: func() (*app.Link, error) { return startLink(n, kept, sinks) },
		Command: func(ctx context.Context, name string, request []byte) (any, error) {
			return commandWithoutEdges(ctx, n, sinks, name, request)
		},
		SharedAcks:  func() app.AckStore { return sharedAcks(n) },
		RemoteRoles: remoteRoles(),
		Started:     func() { deliveries.apply(); sinks.apply() },
		Sinks:       sinks.status,
		Reloaded:    func() { sinks.reloaded(); deliveries.apply() },
		Stop:        func() { deliveries.stop(); sinks.stop() },
	}
}

// warnOfEdgeStore logs a warning if the hub is about to open the store of an edge.
func warnOfEdgeStore(n *app.Node) {
	js := n.Config().JetStream
	key := filepath.Join(js.StoreDir, auth.DeviceFile)
	if _, err := os.Lstat(key); err == nil && js.Enabled {
		n.Log.Warn("the store directory is that of an edge: the hub serves its streams as its own, although no edge exported them; if that is a mistake, stop the hub and name its own store directory with -c or -sd", "store_dir", js.StoreDir, "device_key", key)
	}
}
