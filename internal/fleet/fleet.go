// Package fleet describes the health of a hub's edges for operators: which are up to date, which
// are behind and for how long, and what to do about it. The hub's commands, web page, metrics and
// key-value bucket all use these types.
package fleet

import (
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet/sources"
)

// Report describes the edges of a hub. At an edge, it describes only that edge.
type Report struct {
	Time time.Time `json:"time"`
	// Here is the name of the edge that made the report. It is empty at a hub.
	Here  string `json:"here,omitempty"`
	Hub   Hub    `json:"hub"`
	Edges []Edge `json:"edges"` // sorted so that the edges with the worst health come first
	// Conditions has the hub's own problems. [Report.Judge] sets those that concern the fleet as a whole.
	Conditions health.List `json:"conditions,omitempty"`
	// RiskyChanges has the conditions that changes of plans, or of the hub's store, have caused. [Report.Judge] adds them to Conditions.
	RiskyChanges health.List `json:"-"`
	// Acks has the acknowledgements of the reporting program's own events.
	Acks health.Acks `json:"-"`
	// Advice has a sentence for each cause that many edges share. See [Verdict.Shared].
	Advice []string `json:"advice,omitempty"`
	// Unsaved says why the hub cannot save this list, if so. Advice repeats it.
	Unsaved string `json:"unsaved,omitempty"`
	// Invitations lists the unused invitations, sorted by name. They do not count as edges.
	Invitations []Invitation `json:"invitations,omitempty"`
	// Secrets has the sorted names of the hub's secrets.
	Secrets []string `json:"secret_names,omitempty"`
	// ExampleHasGroup says that the fleet file has a group for [ExampleEdge], whose invitation then needs no flags.
	ExampleHasGroup bool `json:"example_has_group,omitempty"`
	// MoreStrangers counts the edges that were refused, have never connected successfully, and are
	// not listed in Edges.
	MoreStrangers int `json:"more_strangers,omitempty"`
	// Orders counts the open orders of a hub. Only a report with the hub's own conditions has it.
	Orders []Orders `json:"orders,omitempty"`
	// Dispatch counts the orders that an edge has yet to deliver. Only its own report has it.
	Dispatch []Dispatch `json:"dispatch,omitempty"`
	// Rollout is the latest upgrade of edges that was ordered at the hub, or nil.
	Rollout *Rollout `json:"rollout,omitempty"`
	// Uplink is the report of a site on its own link to head office, as an edge makes it. It is nil elsewhere.
	Uplink *Report `json:"uplink,omitempty"`
	// Sources lists the first sources of an edge. Only its own page has them.
	Sources *sources.Listing `json:"sources,omitempty"`
}

// ExampleEdge is the name that a page without edges offers to invite.
const ExampleEdge = "store-1"

// Invitation is an unused invitation, open or expired.
type Invitation struct {
	Name    string    `json:"name"`
	Account string    `json:"account,omitempty"`
	Made    time.Time `json:"made"`
	Expires time.Time `json:"expires"`
}

// Hub describes the hub.
type Hub struct {
	Name    string    `json:"name"`
	Version string    `json:"version"`
	Started time.Time `json:"started"`
	// Stopped is the last time at which the hub is known to have run before its current start
	// (Started). Edges that were online at that time are in state [Awaited] for a while.
	Stopped time.Time `json:"stopped,omitzero"`
	// History holds the number of edges that were disconnected or behind, for each half hour of the
	// last day. Its layout is that of [Edge.History].
	History []*int64 `json:"history"`
	Streams []Stream `json:"streams"`
	Nodes   []Node   `json:"nodes"`
	Sinks   []Sink   `json:"sinks,omitempty"`   // as the reporting node sees them; only the page has them
	Bridges []Bridge `json:"bridges,omitempty"` // only the page has them
	// Standalone names the program, if no link or leaf node is configured. Only the page has it.
	Standalone string `json:"standalone,omitempty"`
}

// Stream is a hub stream that edges export to.
type Stream struct {
	Account string  `json:"account,omitempty"`
	Name    string  `json:"name"`
	Msgs    uint64  `json:"msgs"`
	Bytes   uint64  `json:"bytes"`
	Rate    float64 `json:"msgs_per_second"`
	// Damaged counts the messages that the stream has lost to damage on the hub's disk.
	Damaged Count `json:"damaged,omitzero"`
	// Own is true if the stream also has messages of the hub's clients. It is set only with Damaged.
	Own bool `json:"own,omitempty"`
	// Reset is the part of Damaged that took the exports' positions with it. The edges notice that
	// themselves: they send those messages again, or count them as lost.
	Reset uint64 `json:"damaged_with_positions,omitempty"`
	// Advice says what to do about Damaged, unless an edge's condition does.
	Advice string `json:"advice,omitempty"`
}

// Node is a server of the hub.
type Node struct {
	Name    string `json:"name"`
	Version string `json:"version"`
	Free    int64  `json:"free"` // free bytes on the store's disk; -1: unknown
	Well    bool   `json:"well"`
	Trouble string `json:"trouble,omitempty"`
}
