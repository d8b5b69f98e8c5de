package logs

import (
	"encoding/json"

	"petiole/internal/fleet"
	"petiole/sync/frame"
)

// The requests on the link. Their data is JSON.
const (
	// TopicRead goes to the edge. It has a [Read], and the response is a [Page].
	TopicRead = "log.read"
	// TopicKeep goes to the hub, with a list of [fleet.LogLine]. The response means that they are durable.
	TopicKeep = "log.keep"
	// TopicState goes to the edge, without data. The response is a [State].
	TopicState = "log.state"
)

// CodeNoShare refuses a request with [NoShare]. The hub should not ask again soon, because a refusal costs bytes too.
const CodeNoShare = frame.CodeTooLarge

// Limits in bytes.
const (
	// MaxBatch bounds a page, and the batches of a minute. More would delay the link's pings.
	MaxBatch = 8 << 10
	// MaxDaily bounds an edge's batches in any 24 hours.
	MaxDaily = 32 << 10
	// BatchOverhead is what a batch costs besides its lines: frames, packets and the response.
	BatchOverhead = 256
)

// Read asks for recent lines.
type Read struct {
	Before uint64 `json:"before,omitempty"` // a line's number, or 0 for the end of the log
	Lines  int    `json:"lines"`            // at most this many
}

// Page holds consecutive lines of an edge's recent log, oldest first.
type Page struct {
	Lines  []fleet.LogLine `json:"lines"`
	More   bool            `json:"more,omitempty"`   // the edge has earlier lines
	Strict bool            `json:"strict,omitempty"` // see [Policy]
}

// State says why the hub may lack warnings of an edge. It is zero without consent.
type State struct {
	Shared   bool   `json:"shared,omitempty"`
	Strict   bool   `json:"strict,omitempty"`    // see [Policy]
	NoBudget bool   `json:"no_budget,omitempty"` // the monthly budget stops the log
	Unsent   uint64 `json:"unsent,omitempty"`    // lines that wait, or whose loss is not yet reported
}

// lineCost returns the bytes of a line in a batch, with room for its numbers to grow.
func lineCost(line fleet.LogLine) int {
	b, _ := json.Marshal(line) // fails only after the year 9999, and then the batch fails too
	return len(b) + 16
}
