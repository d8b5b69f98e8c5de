package link

import (
	"context"
	"fmt"
	"hash/fnv"
	"io"
	"log/slog"
	"time"

	"petiole/internal/fleet"
	"petiole/sync/auth"
	"petiole/sync/frame"
	"petiole/sync/internal/display"
	"petiole/sync/internal/loglimit"
)

// refusals holds the kinds of refusal that were logged for one peer in the last hour.
type refusals struct {
	since time.Time
	kinds map[uint64]struct{} // hashed, because a kind may contain text from the peer
}

// A refused peer controls much of the text about it. So the number and length of its log lines, and
// the memory for them, are bounded.
const (
	maxRefusedPeers = 4096 // peers tracked
	maxKinds        = 32   // log lines per peer and hour
	maxRefusalText  = 512  // bytes of one value in such a line
)

// refuse counts a refusal, and logs each kind once an hour per peer. peer is an address or a
// verified edge ID.
func (h *Hub) refuse(peer, kind, what string, args ...any) {
	h.refused.Add(1)
	for i, a := range args {
		if text, ok := a.(string); ok && len(text) > maxRefusalText {
			args[i] = display.Shorten(text, maxRefusalText)
		}
	}
	level := slog.LevelDebug
	if h.mayLog(peer, kind, formatLine(what, args), time.Now()) {
		level = slog.LevelWarn
	}
	h.log.Log(context.Background(), level, what, args...)
}

// refusedEdge is an edge that was refused after its device key was verified.
type refusedEdge struct {
	edge fleet.Edge // edge.Seen is the time of the edge's first refused attempt
	last time.Time
	wait time.Duration // see revokedWait
}

func (t *refusedEdge) current() bool { return time.Since(t.last) < refusalTTL+t.wait+t.wait/2 }

// hubReason words a refusal for the hub's operator.
func hubReason(fe *frame.Error, why string) string {
	if fe.Revoked {
		return "a revoked device still dials"
	}
	return why
}

// revokedWait returns how long a revoked device waits before it dials again, and 0 for other refusals.
func revokedWait(fe *frame.Error) time.Duration {
	if !fe.Revoked {
		return 0
	}
	return time.Duration(fe.RetryAfter) * time.Second
}

// recordRefusal records why an edge with a verified device key is refused. badLogin says that its
// credentials are the reason.
func (c *edgeConn) recordRefusal(id *auth.Identity, why string, badLogin bool, wait time.Duration) {
	h, now := c.h, time.Now()
	e := fleet.Edge{
		Name:     display.Printable(id.Name),
		ID:       id.EdgeID,
		Account:  id.Account,
		Version:  display.Printable(c.hello.Software),
		Address:  id.Addr,
		Seen:     now,
		BadLogin: badLogin,
		Refused:  display.Readable(display.Shorten(why, maxRefusalText)),
		Exports:  []fleet.Export{},
		Disk:     fleet.Disk{Free: -1},
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if before := h.refusedEdges[e.ID]; before.current() {
		e.Seen = before.edge.Seen
	} else if h.refusedEdges == nil || len(h.refusedEdges) >= maxRefusedPeers {
		h.refusedEdges = map[string]refusedEdge{}
	}
	h.refusedEdges[e.ID] = refusedEdge{e, now, wait}
}

// refusalTTL is how long an edge counts as refused after its last attempt.
const refusalTTL = 2*DefaultRetryMax + 10*time.Second

// Refused returns why the edge with that device key was recently refused, or "" if it was not.
func (h *Hub) Refused(edge string) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.refusedEdges[edge]; r.current() {
		return r.edge.Refused
	}
	return ""
}

// Refusals returns [Hub.Refused] for all edges that are refused.
func (h *Hub) Refusals() map[string]string {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := map[string]string{}
	for edge, r := range h.refusedEdges {
		if r.current() {
			all[edge] = r.edge.Refused
		}
	}
	return all
}

// RefusedEdges describes the edges that were recently refused. Their names are not verified.
func (h *Hub) RefusedEdges() (list []fleet.Edge) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range h.refusedEdges {
		if r.current() {
			list = append(list, r.edge)
		}
	}
	return list
}

// mayLog records a refusal for the status, and reports whether to log it.
func (h *Hub) mayLog(peer, kind, text string, now time.Time) bool {
	sum := fnv.New64a()
	_, _ = io.WriteString(sum, kind) // never fails
	h.mu.Lock()
	defer h.mu.Unlock()
	h.err, h.errTime = display.Readable(text), now
	r := h.logged[peer]
	if r == nil || now.Sub(r.since) >= loglimit.Repeat {
		if r == nil && len(h.logged) >= maxRefusedPeers {
			clear(h.logged)
		}
		r = &refusals{since: now, kinds: map[uint64]struct{}{}}
		h.logged[peer] = r
	}
	if _, again := r.kinds[sum.Sum64()]; again || len(r.kinds) >= maxKinds {
		return false
	}
	r.kinds[sum.Sum64()] = struct{}{}
	return true
}

// formatLine joins a log message and its attributes into one string.
func formatLine(what string, args []any) string {
	b := []byte(what)
	for i := 0; i+1 < len(args); i += 2 {
		b = fmt.Appendf(b, " %v=%v", args[i], args[i+1])
	}
	return string(b)
}
