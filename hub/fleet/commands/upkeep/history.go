package upkeep

import (
	"context"

	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
)

// HistoryCommand takes a [HistoryRequest], and returns a [registry.History].
const HistoryCommand = "edge-history"

// HistoryRequest selects events.
type HistoryRequest struct {
	Edge  string `json:"edge,omitempty"`  // empty: all edges
	Limit int    `json:"limit,omitempty"` // 0: all events
}

func (s *Service) history(_ context.Context, req HistoryRequest) (registry.History, error) {
	if req.Limit < 0 {
		return registry.History{}, commands.Usage("--limit %d: accepted: a number of entries, or 0 for all", req.Limit)
	}
	return s.Registry.History(s.nameOf(req.Edge), req.Limit), nil
}

// nameOf returns the name of the edge with a device key. It returns any other text unchanged.
func (s *Service) nameOf(edge string) string {
	if edge == "" {
		return ""
	}
	if d, ok := commands.FindInvited(s.Registry, edge); ok {
		return d.Name
	}
	for _, known := range s.Registry.Forgotten() {
		if known.ID == edge {
			return known.Name
		}
	}
	return edge
}
