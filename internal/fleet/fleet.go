// Package fleet describes the edges of a hub as the person who looks after them wants to
// see them: who is in step, who is behind and for how long, and what to do about it. The
// hub's command, its page, its metrics and its key-value bucket have these documents in common.
package fleet

import "time"

// Report is what a hub tells about its edges, or an edge about itself.
type Report struct {
	Time time.Time `json:"time"`
	// Here names the edge that tells about itself; empty at a hub.
	Here  string `json:"here,omitempty"`
	Hub   Hub    `json:"hub"`
	Edges []Edge `json:"edges"` // worst first
	// Invitations are those that no edge has used, by name. They count as no edge.
	Invitations []Invitation `json:"invitations,omitempty"`
	// MoreStrangers counts the refused edges that have never linked and are not among Edges.
	MoreStrangers int `json:"more_strangers,omitempty"`
}

// Invitation is one that is open, or has expired unused.
type Invitation struct {
	Name    string    `json:"name"`
	Account string    `json:"account,omitempty"`
	Made    time.Time `json:"made"`
	Expires time.Time `json:"expires"`
}

// Hub is the hub itself.
type Hub struct {
	Name    string    `json:"name"`
	Version string    `json:"version"`
	Started time.Time `json:"started"`
	// Stopped is when the hub was last known to run before that; edges that were online
	// then are awaited for a while.
	Stopped time.Time `json:"stopped,omitzero"`
	// History counts the edges that were silent or behind, see [Edge.History].
	History []*int64 `json:"history"`
	Streams []Stream `json:"streams"`
	Nodes   []Node   `json:"nodes"`
}

// Stream is one that edges fill.
type Stream struct {
	Account string  `json:"account,omitempty"`
	Name    string  `json:"name"`
	Msgs    uint64  `json:"msgs"`
	Bytes   uint64  `json:"bytes"`
	Rate    float64 `json:"msgs_per_second"`
}

// Node is a server of the hub.
type Node struct {
	Name    string `json:"name"`
	Version string `json:"version"`
	Free    int64  `json:"free"` // octets on the store's disk; -1: unknown
	Well    bool   `json:"well"`
	Trouble string `json:"trouble,omitempty"`
}

// Slots is how many values a history has: one for each half hour of the last day, and now.
const Slots = 49

// Edge is an edge as it was heard of last.
type Edge struct {
	Name    string `json:"name"`
	ID      string `json:"edge_id"` // public device key
	Account string `json:"account,omitempty"`
	Version string `json:"version,omitempty"`
	Address string `json:"addr,omitempty"`
	Node    string `json:"node,omitempty"` // of a cluster, to which it is or was connected

	Online bool          `json:"online"`
	Seen   time.Time     `json:"seen"` // last heard of; by the hub's clock
	RTT    time.Duration `json:"rtt_ns"`
	// Revoked is when the edge was shut out; zero: it is not.
	Revoked time.Time `json:"revoked,omitzero"`
	// Refused is why the hub, which answers, does not let the edge in, or the edge does not trust it.
	Refused string `json:"refused,omitempty"`
	// Stranger says that the edge is refused and has never linked, so that its name is only its claim.
	Stranger bool `json:"stranger,omitempty"`
	// BadLogin says that a stranger has shown credentials that the hub does not accept.
	BadLogin bool `json:"bad_login,omitempty"`
	// Orphaned says that its node has stopped since it was seen, so it needs time to find another.
	Orphaned bool `json:"-"`

	Exports []Export `json:"exports"`
	Disk    Disk     `json:"disk"`
	// Clock is how far the edge's clock is ahead of the hub's.
	Clock  time.Duration `json:"clock_ns"`
	Errors []Error       `json:"errors,omitempty"` // the newest first
	// History has the messages that waited at the end of each half hour of the last day, the
	// oldest first, and now. A missing value is null: nothing was heard of the edge.
	History []*int64 `json:"history,omitempty"`

	Verdict
}

// Export is what an edge sends to one stream of the hub.
type Export struct {
	Stream   string   `json:"stream"`             // the edge's
	Subjects []string `json:"subjects,omitempty"` // what it is chosen by, if by subject
	To       string   `json:"to"`                 // the hub's

	// Ledger has the counts; read it with [Export.Counts]. Waiting, Lost, Damaged, Rejected and
	// LostLast summarize it.
	Ledger *Ledger `json:"ledger,omitempty"`
	// Carried is the part of Ledger that only the hub knows: it is from replaced hardware, from
	// an older version of the edge, or from before the edge was restored.
	Carried *Ledger `json:"carried,omitempty"`
	// Replaced says which parts of Carried are from which hardware, oldest first.
	Replaced []Replaced `json:"replaced,omitempty"`
	// Key names the export at its edge, whichever stream it reads. It is empty for older edges.
	Key string `json:"key,omitempty"`
	// Epoch changes when the edge's ledger begins again or goes back to a backup.
	Epoch uint32 `json:"epoch,omitempty"`
	// Provisional says that the hub may yet turn out to have messages that count as lost.
	Provisional bool `json:"provisional,omitempty"`
	// Retired says that the export is no longer configured. It is listed while its messages
	// wait, and for a day after a loss.
	Retired bool `json:"retired,omitempty"`

	Waiting      uint64    `json:"waiting_msgs"` // not at the hub yet
	WaitingBytes uint64    `json:"waiting_bytes"`
	Oldest       time.Time `json:"oldest,omitzero"` // of those that wait
	Comes        float64   `json:"comes_per_second"`
	Leaves       float64   `json:"leaves_per_second"`
	Lost         uint64    `json:"lost_msgs"` // never stored at the hub
	// Damaged counts those of them that damage has taken, Rejected those that the settings of
	// the hub's stream left out.
	Damaged  uint64 `json:"damaged_msgs,omitempty"`
	Rejected uint64 `json:"rejected_msgs,omitempty"`
	// LostLast is when the last of them were; zero: nobody knows.
	LostLast time.Time `json:"lost_last,omitzero"`
	Error    string    `json:"error,omitempty"` // why it does not proceed
	// Inferred says that the edge has not told of the export since it came: what it has lost, and
	// since when messages wait, is not known.
	Inferred bool `json:"-"`
}

// Disk is the room where an edge keeps its store.
type Disk struct {
	Free int64 `json:"free"` // octets; -1: unknown
	Size int64 `json:"size"` // octets; 0: unknown
	Full bool  `json:"full"` // messages are refused
	// Limit is what refuses messages although there is room.
	Limit string `json:"limit,omitempty"`
}

// Error is something that went wrong.
type Error struct {
	Time time.Time `json:"time"`
	Text string    `json:"text"`
}
