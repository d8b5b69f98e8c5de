package page

import (
	"net/http"

	"petiole/internal/fleet"
)

// Inventory is what a hub knows beyond its report. It may take calls to other nodes, so the page asks for it less often.
type Inventory struct {
	Groups  []Group  `json:"groups,omitempty"`
	Streams []Stream `json:"streams,omitempty"`
	// Regions names the clusters, this one first. It is empty without gateways.
	Regions []string `json:"regions,omitempty"`
	// Edges are those of the other region that the request names. Silent says why they are missing.
	Edges  []fleet.Edge `json:"edges,omitempty"`
	Silent string       `json:"silent,omitempty"`
}

// Group is a group of the fleet file.
type Group struct {
	Patterns []string `json:"patterns"`
	Edges    []string `json:"edges,omitempty"` // the names for which it is the first match
}

// Stream is a stream or a bucket of the hub.
type Stream struct {
	fleet.Stream
	Unknown bool     `json:"unknown,omitempty"` // its leader has not answered, so its size and its consumers are missing
	Readers []string `json:"readers,omitempty"` // such as "the consumer billing"
}

// readsInventory reports whether an admitted visitor, who may be nil, may read the inventory.
func (h *Handler) readsInventory(v *Visitor) bool {
	return h.Inventory != nil && (v != nil || !h.Public)
}

func (h *Handler) inventory(w http.ResponseWriter, r *http.Request) {
	if v, ok := h.visitor(r); !ok || !h.readsInventory(v) {
		writeError(w, http.StatusUnauthorized, "log in to see this")
		return
	}
	h.writeRenamed(w, h.Inventory(r.Context(), r.URL.Query().Get("region")))
}
