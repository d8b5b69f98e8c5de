package fleet

// Orders counts the open orders of one stream of a hub.
type Orders struct {
	Account string `json:"account,omitempty"` // empty: the global account
	Stream  string `json:"stream"`
	// Known is false while the hub cannot count them. A condition then says why.
	Known bool   `json:"known"`
	Open  uint64 `json:"open"` // they have no receipt, or only a refusal
	// Undelivered counts the open orders that fail the check: those that are overdue, refused or without a route.
	Undelivered uint64 `json:"undelivered"`
	// ByEdge counts those for each edge that takes them.
	ByEdge map[string]uint64 `json:"undelivered_by_edge,omitempty"`
}

// Dispatch counts the orders of one import that have no answer at their edge.
type Dispatch struct {
	Stream  string `json:"stream"`
	Waiting uint64 `json:"waiting"` // they have time left
	Overdue uint64 `json:"overdue"`
}
