// Package upgrade is the link's service for upgrades from the hub. It carries the hub's order and the
// release's program to the edge, and the edge's status to the hub. It decides nothing: the edge's
// steps check the release, and the hub's rollout chooses when each edge may try it.
//
//	edge                                  hub
//	  │ status ───────────────────────────►│   after the welcome, and at each change
//	  │◄──────────────────────────── order │   unless the edge has it
//	  │ fetch: sum, offset ───────────────►│
//	  │◄────────── lane: piece, piece, ... │   at low priority, within rate and budget
//	  │ status: ready ────────────────────►│
//	  │◄──────────────────────── probe, go │   when it is the edge's turn
//
// Neither end polls, so an edge that waits costs no traffic.
package upgrade

import (
	"encoding/binary"
	"encoding/json"

	"petiole/internal/fleet"
	"petiole/sync/internal/display"
)

const (
	topic      = "upgrade"       // notices: the edge's report, and the hub's Order
	fetchTopic = "upgrade.fetch" // the edge's fetchRequest
	endTopic   = "upgrade.end"   // the edge's notice that it no longer reads the lane
	haltTopic  = "upgrade.halt"  // the hub's notice of whether the rollout is halted
	stampTopic = "upgrade.stamp" // the hub's notice of a new [Order.Stamp]
	probeTopic = "upgrade.probe" // the hub's empty request
	goTopic    = "upgrade.go"    // the hub's request with the order's ID
)

// topics all follow from an operator's command, and must keep their order.
var topics = []string{topic, fetchTopic, endTopic, haltTopic, stampTopic, probeTopic, goTopic}

// Order asks an edge to upgrade. One without an ID withdraws the last order.
type Order struct {
	ID       string `json:"id,omitempty"`       // new each time that the operator gives the command
	Manifest []byte `json:"manifest,omitempty"` // signed; the edge must verify it
	Hours    string `json:"hours,omitempty"`    // local hours for the restart, as in "02:00-05:00"
	// Stamp rises whenever a rollout starts, stops or resumes. An edge gets it even without an order.
	Stamp int64 `json:"stamp,omitempty"`
}

// Outdated is an edge's reason to refuse an order whose stamp is lower than one that it has seen.
// The hub recognizes the phrase, so it must not change.
const Outdated = "it has seen a later start or stop of a rollout than the hub knows"

// report is the edge's notice.
type report struct {
	fleet.Upgrade
	Has   string `json:"has,omitempty"`   // the ID of the order that the running program has received
	Stamp int64  `json:"stamp,omitempty"` // the last one that it has received
}

// fetchRequest asks for the rest of a program. The hub opens a lane, whose first frame has the ID.
// The other frames have the program's bytes. An empty one says that the hub cannot continue.
type fetchRequest struct {
	ID     uint64 `json:"id"`     // rises with each request
	Sum    []byte `json:"sum"`    // SHA-256 of the whole program
	Offset int64  `json:"offset"` // bytes that the edge has
	Prefix []byte `json:"prefix"` // SHA-256 of those
}

// encodedID returns the ID as the lane and the notice of its end have it.
func (q fetchRequest) encodedID() []byte { return binary.AppendUvarint(nil, q.ID) }

// prefixDiffers is the response to a fetchRequest with a wrong Prefix. No lane follows it.
const prefixDiffers = "differs"

func encode(v any) []byte {
	data, _ := json.Marshal(v) // cannot fail: only strings and numbers
	return data
}

// Limits of a status's texts, in bytes. The hub stores them.
const (
	maxWord   = 64
	maxReason = 300
)

// bounded returns st with its texts shortened, and safe to show on a terminal.
func bounded(st fleet.Upgrade) fleet.Upgrade {
	word := func(s string) string { return display.Shorten(display.Readable(s), maxWord) }
	return fleet.Upgrade{
		State: fleet.UpgradeState(word(string(st.State))), Platform: word(st.Platform), Running: word(st.Running),
		Program: word(st.Program), Package: word(st.Package), Missing: word(st.Missing),
		Order: word(st.Order), Version: word(st.Version), Reason: display.Shorten(display.Readable(st.Reason), maxReason),
	}
}
