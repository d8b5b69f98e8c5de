package mqtt

import (
	"context"
	"sync/atomic"
)

// gate admits the clients' messages at QoS 1 and 2 until the server stops.
type gate struct {
	closed atomic.Bool
	inside atomic.Int64
	idle   chan struct{} // signals that the last message has left the closed gate
}

// enter reports whether a message may be routed. If so, the caller must call leave afterwards.
func (g *gate) enter() bool {
	g.inside.Add(1)
	if g.closed.Load() {
		g.leave()
		return false
	}
	return true
}

func (g *gate) leave() {
	if g.inside.Add(-1) == 0 && g.closed.Load() {
		select {
		case g.idle <- struct{}{}:
		default:
		}
	}
}

// StopAccepting makes the server ignore further messages at QoS 1 and 2, so that their clients keep them. It
// waits until the earlier ones are routed, or ctx ends. Call it before links close.
func (s *Server) StopAccepting(ctx context.Context) {
	g := &s.gate
	g.closed.Store(true)
	for g.inside.Load() > 0 && ctx.Err() == nil {
		select {
		case <-g.idle:
		case <-ctx.Done():
		}
	}
}
