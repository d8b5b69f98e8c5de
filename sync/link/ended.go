package link

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/frame"
	"petiole/sync/transport"
)

// The fleet's tracker polls the links, so it misses their last seconds, and all of a brief one. A hub
// therefore keeps the last counts of each link that has ended, until the tracker has saved them.

// endedTTL is how long those counts wait for a tracker.
const endedTTL = time.Hour

// lastState describes a connection that has been closed.
func (c *edgeConn) lastState() fleet.Edge {
	now := time.Now()
	e := c.describe(now.Round(0))
	c.reports.Describe(&e, c.receiver, now)
	e.Wildcards = c.wildcards(&e)
	bye := frame.ErrorOf(transport.Explain(context.Cause(c.Context()), "", 0), frame.CodeNone)
	e.Stopped = bye.Code == frame.CodeShutdown && bye.Text == goodbye("edge", false).Text
	if cause, ok := errors.AsType[*transport.Error](context.Cause(c.Context())); ok && cause.Kind == transport.IdleTimeout {
		e.Unheard = c.idleTimeout()
	}
	return e
}

// idleTimeout returns for how long the hub waits for a sign of life on this connection.
func (c *edgeConn) idleTimeout() time.Duration {
	if transport.Name(c.Conn()) == transport.TCP {
		return c.h.conf.Timing.tcpSilence()
	}
	return c.h.silence()
}

// keepEnded keeps the last state of a link. The caller holds h.mu.
func (h *Hub) keepEnded(of login, last *fleet.Edge) {
	earlier, replaces := h.ended[of]
	switch {
	case replaces && len(last.Exports) == 0: // the link has ended before its first report
		last.Exports, last.Watermarking.Whole = earlier.Exports, last.Watermarking.Whole && len(earlier.Exports) == 0
	case !replaces && len(h.ended) >= h.conf.MaxEdges:
		return
	}
	h.ended[of] = *last
}

// endedMeanwhile is the room for links that end while the others are described.
const endedMeanwhile = 4

// FleetAndEnded is [Hub.Fleet], followed by the last state of each edge's latest link that has ended.
// Those are not online, and lack live entries. Of the imports they have only what the edge has reported.
func (h *Hub) FleetAndEnded(now time.Time) []fleet.Edge {
	h.mu.Lock()
	room := len(h.ended) + endedMeanwhile
	h.mu.Unlock()
	list := h.fleet(now, room) // first, so that a link that ends meanwhile is not missed
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.ended, func(_ login, e fleet.Edge) bool { return now.Sub(e.Seen) > endedTTL })
	for _, e := range h.ended {
		e.Exports, e.Former = slices.Clone(e.Exports), slices.Clone(e.Former) // the tracker changes them
		list = append(list, e)
	}
	return list
}

// DropEnded forgets links that have ended.
func (h *Hub) DropEnded(links []fleet.Link) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, l := range links {
		if of := (login{l.Account, l.Edge}); h.ended[of].Connected.Equal(l.Connected) {
			delete(h.ended, of)
		}
	}
}
