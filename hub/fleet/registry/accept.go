package registry

import (
	"encoding/json"
	"slices"
	"time"

	"petiole/internal/nats/access/accounts"
	"petiole/node/ops/admin"
	"petiole/sync/imports"
)

// acceptedKey is the entry with the results of `hub edges accept`.
const acceptedKey = "accepted-imports"

// maxAccepted bounds that entry. An edge whose acceptance has given way is held again.
const maxAccepted = 256

// accepted is an acceptance for the edges that [Matcher] selects. It keeps the pattern, because a restored
// hub may not know all edges yet.
type accepted struct {
	imports.Acceptance
	Pattern string `json:"pattern"`
	IsName  bool   `json:"is_name,omitempty"`
}

func decodeAccepted(value []byte) (list []accepted) {
	_ = json.Unmarshal(value, &list) // without them, the imports stay held
	return list
}

// Acceptances implements [imports.AcceptanceStore].
func (r *Registry) Acceptances(account, stream, edge string) (list []imports.Acceptance) {
	for _, a := range r.state.Load().accepted {
		if a.Account == account && a.Stream == stream && Matcher(a.Pattern, a.IsName)(edge) {
			list = append(list, a.Acceptance)
		}
	}
	return list
}

// Accept stores acceptances for the edges that match a pattern. edges names those that the hub knows.
func (r *Registry) Accept(streams []imports.Acceptance, pattern string, edges []string, by admin.Caller) error {
	return r.change(func(s *state, now time.Time) ([]Entry, error) {
		list, event := slices.Clone(s.accepted), Event{By: by, Command: "accept", Pattern: pattern, Edges: edges}
		for _, a := range streams {
			list = slices.DeleteFunc(list, func(old accepted) bool {
				return old.Account == a.Account && old.Stream == a.Stream && old.Pattern == pattern
			})
			list = append(list, accepted{a, pattern, slices.Contains(edges, pattern)})
			event.Changes = append(event.Changes, "import "+accounts.Label(a.Account, a.Stream)+" follows the hub's stream")
		}
		return append(s.record(now, event), entry(acceptedKey, list[max(len(list)-maxAccepted, 0):])), nil
	})
}
