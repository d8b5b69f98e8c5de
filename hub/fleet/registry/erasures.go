package registry

import (
	"fmt"
	"maps"

	"petiole/internal/fleet"
	"petiole/node/ops/admin"
)

// Erasure is the part of an event of `hub erase` from which a sink learns what its table must remember.
type Erasure struct {
	Account string `json:"account,omitempty"`
	Sink    string `json:"sink"`
	Reason  string `json:"reason"`
	Rows    uint64 `json:"rows"` // 0 if an operator has told the hub to forget the reason
}

// RecordErasure adds an erasure to the history. destination names the sink's table.
func (r *Registry) RecordErasure(e Erasure, destination string, by admin.Caller) error {
	event := Event{By: by, Command: "erase", Erasure: &e}
	rows := fleet.Plural(e.Rows, "row", "rows")
	if e.Rows == 0 {
		event.Command, rows = "erase --forget", "the erasure"
	}
	event.Changes = []string{fmt.Sprintf("%s of %s with the reason %q", rows, destination, e.Reason)}
	return r.Record(event)
}

// Erasures returns the number of rows in the latest erasure of each reason, for one sink. It does not wait for the
// cluster, so it may lack what another node has just recorded.
func (r *Registry) Erasures(account, sink string) map[string]uint64 {
	rows := map[string]uint64{}
	for _, stored := range r.state.Load().history {
		var event struct{ Erasure Erasure }
		if unpack(stored.Value, &event) != nil {
			continue // History counts it
		}
		if e := event.Erasure; e.Sink == sink && e.Account == account {
			rows[e.Reason] = e.Rows
		}
	}
	maps.DeleteFunc(rows, func(_ string, n uint64) bool { return n == 0 })
	return rows
}
