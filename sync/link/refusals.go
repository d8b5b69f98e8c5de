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
	"petiole/sync/internal/display"
	"petiole/sync/internal/loglimit"
)

// refusals are those of one peer that have been logged in the last hour.
type refusals struct {
	since time.Time
	kinds map[uint64]struct{} // hashes: they may hold what the peer has said
}

// Whoever is refused chooses much of what there is to say of it. So what is logged
// of one peer, and what is remembered of that, is limited in number and length.
const (
	maxRefusers  = 4096 // peers that are told apart
	maxKinds     = 32   // lines logged of one peer in an hour
	maxRefusedOf = 512  // octets of a text in such a line
)

// refuse notes a refusal of a peer: an address, or an edge that has proved to be
// it. Each kind is logged once an hour per peer.
func (h *Hub) refuse(peer, kind, what string, args ...any) {
	h.refused.Add(1)
	for i, a := range args {
		if text, ok := a.(string); ok && len(text) > maxRefusedOf {
			args[i] = display.Shorten(text, maxRefusedOf)
		}
	}
	level := slog.LevelDebug
	if h.mayLog(peer, kind, sentence(what, args), time.Now()) {
		level = slog.LevelWarn
	}
	h.log.Log(context.Background(), level, what, args...)
}

// turnedAway is an edge that has proved its device key and is not let in.
type turnedAway struct {
	edge fleet.Edge // Seen is its first attempt
	last time.Time
}

func (t *turnedAway) current() bool { return time.Since(t.last) < turnedFor }

// turnAway notes why such an edge is not let in. badLogin says that its credentials are the reason.
func (c *edgeConn) turnAway(id *auth.Identity, why string, badLogin bool) {
	h, now := c.h, time.Now()
	e := fleet.Edge{
		Name: display.Printable(id.Name), ID: id.EdgeID, Account: id.Account, Version: display.Printable(c.hello.Software), Address: id.Addr,
		Seen: now, BadLogin: badLogin, Refused: display.Readable(display.Shorten(why, maxRefusedOf)), Exports: []fleet.Export{}, Disk: fleet.Disk{Free: -1},
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if before := h.turned[e.ID]; before.current() {
		e.Seen = before.edge.Seen
	} else if h.turned == nil || len(h.turned) >= maxRefusers {
		h.turned = map[string]turnedAway{}
	}
	h.turned[e.ID] = turnedAway{e, now}
}

// turnedFor is for how long an edge counts as refused that does not ask again.
const turnedFor = 2*DefaultRetryMax + 10*time.Second

// Refused returns why the edge with that device key is not let in; empty: it is, or does not ask.
func (h *Hub) Refused(edge string) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.turned[edge]; r.current() {
		return r.edge.Refused
	}
	return ""
}

// Refusals returns [Hub.Refused] for all edges that are refused.
func (h *Hub) Refusals() map[string]string {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := map[string]string{}
	for edge, r := range h.turned {
		if r.current() {
			all[edge] = r.edge.Refused
		}
	}
	return all
}

// RefusedEdges describes the edges that ask to be let in and are not. Their names are not proved.
func (h *Hub) RefusedEdges() (list []fleet.Edge) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range h.turned {
		if r.current() {
			list = append(list, r.edge)
		}
	}
	return list
}

// mayLog notes a refusal for the status, and says whether it is to be logged.
func (h *Hub) mayLog(peer, kind, text string, now time.Time) bool {
	sum := fnv.New64a()
	_, _ = io.WriteString(sum, kind) // never fails
	h.mu.Lock()
	defer h.mu.Unlock()
	h.err, h.errTime = display.Readable(text), now
	r := h.logged[peer]
	if r == nil || now.Sub(r.since) >= loglimit.Repeat {
		if r == nil && len(h.logged) >= maxRefusers {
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

// sentence puts what a log line says into one string.
func sentence(what string, args []any) string {
	b := []byte(what)
	for i := 0; i+1 < len(args); i += 2 {
		b = fmt.Appendf(b, " %v=%v", args[i], args[i+1])
	}
	return string(b)
}
