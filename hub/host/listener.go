package host

import (
	"context"
	"time"

	"petiole/hub/fleet/impact"
	"petiole/hub/host/member"
	"petiole/internal/base/retry"
	"petiole/sync/link"
	"petiole/sync/live"
)

// Listener is this node's end of the links to its edges. A reload may replace it, so a feature must not keep one.
// It implements [node.Edges].
type Listener struct {
	*link.Hub
	Stores
	Live   *live.Hub
	Scope  Scope
	Impact *impact.Monitor

	member *member.Node // nil at a single hub
}

// Listener returns the running listener, or nil.
func (h *Host) Listener() *Listener {
	l, _ := h.Edges().(*Listener)
	return l
}

// movePoll is how often a stopping node looks whether its edges have moved.
const movePoll = 200 * time.Millisecond

// MoveAway implements [node.Edges].
func (l *Listener) MoveAway(ctx context.Context) {
	if l.member != nil && l.Live.Busy() && l.member.Edges.MoveAway(ctx) > 0 {
		for l.Live.Busy() && retry.Sleep(ctx, movePoll) {
		}
	}
}
