package link

import (
	"context"
	"fmt"
	"time"

	"petiole/sync/auth"
	"petiole/sync/frame"
)

// Limits are what an account's JWT allows its edges. For each, 0 is no limit and a negative value
// allows nothing.
type Limits struct {
	Edges   int // edges connected at the same time
	Payload int // bytes of header and data of a message
}

// Seniority ranks an edge's connection by age within its account. When the account has more edges
// than its limit allows, the oldest connections are kept.
type Seniority struct {
	Account string        `json:"account"`
	Edge    string        `json:"edge"` // public device key
	Age     time.Duration `json:"age_ns"`
}

// CountOlder returns how many of the account's other edges have an older connection to this node.
func (h *Hub) CountOlder(s Seniority) (n int) {
	since := time.Now().Add(-s.Age)
	h.mu.Lock()
	defer h.mu.Unlock()
	for l, c := range h.edges {
		if l.account != s.Account || l.edge == s.Edge {
			continue
		}
		winsTie := c.since.Equal(since) && l.edge < s.Edge
		if c.since.Before(since) || winsTie {
			n++
		}
	}
	return n
}

// limitsOf returns the limits of the edge's account. If the edge's user has a lower payload limit
// than the account, the result has the user's.
func (h *Hub) limitsOf(ctx context.Context, account string, g *auth.Grant) (l Limits) {
	if h.opts.Limits != nil {
		l = h.opts.Limits(ctx, account)
	}
	if g != nil && g.Payload != 0 && (l.Payload == 0 || g.Payload < l.Payload) {
		l.Payload = g.Payload
	}
	return l
}

// checkEdges refuses an edge if older connections already fill its account's limit.
func (h *Hub) checkEdges(c *edgeConn, limit int) error {
	if limit == 0 {
		return nil
	}
	own := Seniority{c.id.Account, c.id.EdgeID, time.Since(c.since)}
	if limit > 0 && h.opts.CountOlder(own) < limit {
		return nil
	}
	return tooManyEdges(limit)
}

func tooManyEdges(limit int) *frame.Error {
	return &frame.Error{Code: frame.CodeDenied, Text: fmt.Sprintf(
		"the account's JWT allows %d connected edges, and this one keeps its messages: raise its `leaf` limit (nsc edit account --leaf-conns), and push it", max(limit, 0))}
}

// maxMessage returns the message size limit that the hub sends in its welcome frame. The result is
// never 0, because the edge would read that as no limit. An export stops and waits at the first
// larger message.
func (c *edgeConn) maxMessage() int {
	if c.limits.Payload == 0 {
		return c.h.conf.MaxMessage
	}
	return min(max(c.limits.Payload, 1), c.h.conf.MaxMessage)
}

// errPayloadChanged ends the connection and makes the edge reconnect at once, because the hub can
// send a new payload limit only in the welcome frame of a new connection.
var errPayloadChanged = &frame.Error{Code: frame.CodeShutdown, Text: "the payload limit of this edge has changed; it connects again"}
