package node

import (
	"log/slog"

	"petiole/internal/jetstream"
	"petiole/sync/feed"
)

// Feeds returns the service through which edges read the hub's streams. n is nil for a single hub.
func Feeds(engine *jetstream.Engine, n *Node, log *slog.Logger) *feed.Hub {
	if n != nil {
		return n.Edges.Feeds
	}
	return feed.NewHub(feed.HubOptions{Engine: engine, Log: log})
}
