package upkeep

import (
	"context"
	"strings"

	"petiole/hub/fleet/commands"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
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
	if d, ok := s.findInvited(edge); ok {
		return d.Name
	}
	for _, known := range s.forgotten() {
		if known.ID == edge {
			return known.Name
		}
	}
	return edge
}

// forgottenKey precedes a device key in an event of `forget`.
const forgottenKey = "- entry of "

// forgotten returns the names and keys of the edges that `forget` has removed from the list.
func (s *Service) forgotten() (edges []fleet.Edge) {
	for _, event := range s.Registry.History("", 0).Events {
		for _, change := range event.Changes {
			if key, ok := strings.CutPrefix(change, forgottenKey); ok && len(event.Edges) == 1 {
				edges = append(edges, fleet.Edge{Name: event.Edges[0], ID: key})
			}
		}
	}
	return edges
}
