package completeness

import (
	"cmp"
	"slices"
	"time"
)

// Query selects logs, or the periods that follow from them.
type Query struct {
	Account string `json:"account,omitempty"` // empty: all accounts
	Stream  string `json:"stream,omitempty"`  // empty: all streams
	Pattern string `json:"pattern,omitempty"` // an edge's name, in which "*" is any text; empty: all edges
	// Fresh makes the hub ask those linked edges for a watermark that have none for this time. It does not wait for them.
	Fresh time.Time `json:"fresh,omitzero"`
	// From and Until let a cluster give only what [Statement.Around] leaves, unless From is zero or Whole names
	// the edge.
	From  time.Time `json:"from,omitzero"`
	Until time.Time `json:"until,omitzero"`
	Whole []string  `json:"whole,omitempty"`
	// Split asks for [Log.Split] without the drops. A past whose ID is in the sorted list Pasts comes without its content.
	Split bool     `json:"split,omitempty"`
	Pasts []uint64 `json:"pasts,omitempty"`
	// Unless has the [Answer.Versions] of an earlier answer, whose statements the caller has kept.
	Unless map[string]string `json:"unless,omitempty"`
}

// Answer is what the clusters say to a [Query]. The cluster that asks is "".
type Answer struct {
	// Statements omits a cluster whose version equals that in [Query.Unless].
	Statements map[string][]Statement `json:"statements,omitempty"`
	Versions   map[string]string      `json:"versions,omitempty"`
	// Omissions has those of all clusters that have answered, whatever the query selects.
	Omissions []Omission `json:"omissions,omitempty"`
	// Silent says why a cluster has given no logs, and what to do.
	Silent map[string]string `json:"silent,omitempty"`
}

// Closing is a closure for one log.
type Closing struct {
	Name
	Closure
}

// ByName groups the statements of all clusters. The groups are sorted by account, stream and edge.
func ByName(statements map[string][]Statement) (groups [][]Statement) {
	var all []Statement
	for cluster, list := range statements {
		all = slices.Grow(all, len(list))
		for _, s := range list {
			s.Cluster = cluster
			all = append(all, s)
		}
	}
	slices.SortFunc(all, func(a, b Statement) int { return cmp.Or(a.Compare(b.Name), cmp.Compare(a.Cluster, b.Cluster)) })
	for len(all) > 0 {
		n := 1
		for n < len(all) && all[n].Name == all[0].Name {
			n++
		}
		groups, all = append(groups, all[:n:n]), all[n:]
	}
	return groups
}

// Block has the periods of one sink, or of a stream at the hub.
type Block struct {
	Account string `json:"account"`
	Stream  string `json:"stream"`
	Sink    string `json:"sink,omitempty"`  // its name
	Table   string `json:"table,omitempty"` // of a PostgreSQL sink
	Label   string `json:"label"`           // such as "table sales" or "stream SALES"
	// Problem says why the sink's periods do not advance or cannot be read, and what to do.
	Problem string `json:"problem,omitempty"`
	Shops   []Shop `json:"edges"` // sorted by name
	// Deleted says that the stream does not exist. It is false for a sink.
	Deleted bool `json:"deleted,omitempty"`
	// Late is set if the only problem is that the sink still works on a fresh request.
	Late *Late `json:"late,omitempty"`
}

// Late is the progress of a sink that has not confirmed its periods yet.
type Late struct {
	Sequence uint64 `json:"sequence"` // the last message that it has committed
}

// HasSink reports whether name is empty, or that of the block's sink or table.
func (b *Block) HasSink(name string) bool { return name == "" || name == b.Sink || name == b.Table }

// Shop has the periods of one edge.
type Shop struct {
	Edge    string   `json:"edge"`
	Periods []Period `json:"periods"`
	Delay   Delay    `json:"delay,omitzero"`
	// Site and Unexported are as in [Statement].
	Site       bool `json:"site,omitempty"`
	Unexported bool `json:"unexported,omitempty"`
	// Started is when the export was first due, or zero. Earlier time is complete without evidence.
	Started time.Time `json:"started,omitzero"`
	// Undue is as in [Log], or zero if it lies outside the requested time.
	Undue Interval `json:"undue,omitzero"`
	// Drops is [DropsWithin] the requested time.
	Drops Interval `json:"drops,omitzero"`
}

// Waits reports whether one of the periods is waiting.
func (s *Shop) Waits() bool {
	return slices.ContainsFunc(s.Periods, func(p Period) bool { return p.State == Waiting })
}

// Delay says what an edge's waiting time waits for.
type Delay struct {
	Text  string    `json:"text"`
	Since time.Time `json:"since,omitzero"`  // if it is not zero, "since" and this time complete the text
	Brief bool      `json:"brief,omitempty"` // it should end within seconds
	Stuck bool      `json:"stuck,omitempty"` // it lasts until someone collects an old computer, or signs for it
	Gap   bool      `json:"gap,omitempty"`   // an old computer has an open gap since then
	// Unclosed says that the edge is in its closed hours, but its calendar does not close the stream.
	Unclosed bool `json:"unclosed,omitempty"`
}

// ReportCommand is the hub's admin command that takes a [Request], and returns a [Report].
const ReportCommand = "reconcile"

// Request asks for the periods that overlap an interval.
type Request struct {
	Pattern string `json:"pattern,omitempty"`
	Stream  string `json:"stream,omitempty"`
	Sink    string `json:"sink,omitempty"`
	AtHub   bool   `json:"at_hub,omitempty"` // ignore sinks
	// Interval ends at the hub's present time if Until is zero.
	Interval
	// Fresh asks linked edges for a watermark, and gives them and the sinks some seconds.
	Fresh bool `json:"fresh,omitempty"`
	// ID lets a fresh request wait for the work that an earlier one with the same ID has demanded of a [Late] sink.
	ID uint64 `json:"id,omitempty"`
}

// Report answers a [Request]. Its periods are whole, so they may reach beyond the interval.
type Report struct {
	Time time.Time `json:"time"`
	Interval
	Blocks []Block           `json:"blocks"`
	Silent map[string]string `json:"silent,omitempty"` // as in [Answer]
	// Absent has the advice for the first omissions that the blocks show, by the edge's name.
	Absent map[string]string `json:"absent,omitempty"`
}
