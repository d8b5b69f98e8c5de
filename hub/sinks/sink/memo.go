package sink

import (
	"cmp"
	"time"
)

// Memo is what a node remembers about a sink through reloads and restarts. It never decides which
// messages are written. It improves the reports when the destination has no position, or an old one.
type Memo struct {
	Name    string    `json:"name"`
	Account string    `json:"account,omitempty"`
	Stream  string    `json:"stream"`
	Since   time.Time `json:"since"` // the sink's first start

	Identity string  `json:"identity"`         // of the stream, as last seen
	Unused   uint64  `json:"unused,omitzero"`  // it never had the sequences up to here
	Last     uint64  `json:"last"`             // its last sequence
	Before   holes   `json:"before,omitzero"`  // what it lacked at the first start, until a position has that
	Deleted  deleted `json:"deleted,omitzero"` // its predecessors, until a position is past them

	Committed time.Time `json:"committed,omitzero"` // the time of the newest position
	Rows      uint64    `json:"rows"`               // how many rows that position counted
	Sequence  uint64    `json:"sequence"`           // its sequence, if it belongs to this stream
	Abandoned uint64    `json:"abandoned,omitzero"` // see [State.Abandoned]
}

// deleted describes the first of some deleted streams, and counts the messages of the later ones.
type deleted struct {
	Identity string `json:"identity"`
	Unused   uint64 `json:"unused"`
	Last     uint64 `json:"last"`
	Later    uint64 `json:"later"`
}

// seeReplica records the state of the stream.
func (m *Memo) seeReplica(r *replica) {
	if r.identity != m.Identity {
		m.Before = holes{}
		switch {
		case m.Deleted.Identity != "":
			m.Deleted.Later += m.Last - m.Unused
		case m.Identity != "":
			m.Deleted = deleted{Identity: m.Identity, Unused: m.Unused, Last: m.Last}
		case !r.created.After(m.Since) && m.Committed.IsZero():
			m.Before = holes{Through: r.Last, Count: r.Last - r.Msgs - r.unused()}
		}
		m.Identity, m.Last, m.Sequence = r.identity, 0, 0
	}
	if m.Last == 0 {
		m.Unused = r.unused()
	}
	m.Last = cmp.Or(r.Last, m.Last) // a stream that is being deleted may look empty
}

// seePosition records a position, unless it is older than the last one.
func (m *Memo) seePosition(p *Position) {
	if !p.exists() || p.Time.Before(m.Committed) {
		return
	}
	m.Committed = p.Time
	m.Rows = p.rows()
	m.Abandoned = p.State.Abandoned
	m.Before = holes{}
	if p.State.Identity == m.Identity {
		m.Deleted, m.Sequence = deleted{}, p.Sequence
	}
}

// outdates reports whether m differs from old in more than its running counts.
func (m *Memo) outdates(old *Memo) bool {
	return !m.Since.Equal(old.Since) ||
		m.Identity != old.Identity ||
		m.Unused != old.Unused ||
		m.Abandoned != old.Abandoned ||
		m.Committed.IsZero() != old.Committed.IsZero()
}
