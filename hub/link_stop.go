package hub

import (
	"context"

	"petiole/internal/app"
)

var _ app.LiveLink = edgeServer{}

// MoveAway implements app.LiveLink.
func (e edgeServer) MoveAway(ctx context.Context) {
	if n := clusterNode(e.node); n != nil && e.live.Busy() && n.Edges.MoveAway(ctx) > 0 {
		for e.live.Busy() && pause(ctx) == nil {
		}
	}
}

// Finish implements app.LiveLink.
func (e edgeServer) Finish(ctx context.Context) { e.live.Finish(ctx) }
