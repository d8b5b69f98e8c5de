package link

import (
	"context"

	"petiole/internal/base/health"
	"petiole/sync/session"
	"petiole/sync/watch"
)

// Watches returns the tables of the machines behind the exports.
func (e *Edge) Watches() *watch.Set { return e.sender.Watches() }

// ClockConditions says whether the clock is behind the readings of a rule.
func (e *Edge) ClockConditions() health.List { return e.sender.ClockConditions() }

// SourcesCall is one request of [watch.Fetch].
type SourcesCall struct {
	Account string `json:"account"`
	Edge    string `json:"edge"` // the device key
	Data    []byte `json:"data"`
}

// AskSources sends a request to an edge that is linked to this node, and returns its response.
func (h *Hub) AskSources(ctx context.Context, call SourcesCall) ([]byte, error) {
	return h.askEdge(ctx, login{call.Account, call.Edge}, watch.Topic, call.Data)
}

func (h *Hub) askEdge(ctx context.Context, edge login, topic string, data []byte) ([]byte, error) {
	h.mu.Lock()
	c := h.edges[edge]
	linked := c != nil && c.welcomed
	h.mu.Unlock()
	if !linked {
		return nil, session.ErrNoLink
	}
	return c.Request(ctx, topic, data)
}
