package fleet

import (
	"time"

	"petiole/internal/base/health"
)

// Sink is what one node of a hub knows about a sink, which writes a stream into a table or a
// directory. Its texts are safe for terminals, and contain no password.
type Sink struct {
	Name        string `json:"name"`
	Account     string `json:"account,omitempty"`
	Stream      string `json:"stream"`
	Destination string `json:"destination"` // such as "table sales"
	Writer      bool   `json:"writer"`      // this node leads the stream; other nodes only watch
	// Home is the other cluster that has the stream. The sink then idles here.
	Home string `json:"stream_cluster,omitempty"`

	// LastRow is the time of the last commit with a row. It is zero until this node has seen one.
	LastRow time.Time `json:"last_row,omitzero"`
	// Committed is the time of the last commit. It is zero until this node has read a position.
	// Sequence and the totals are unknown until then, and Waiting counts from the last position that the node remembers.
	Committed time.Time `json:"committed,omitzero"`
	Sequence  uint64    `json:"sequence"`
	Written   uint64    `json:"written"`
	Raw       uint64    `json:"raw"`
	Repeated  uint64    `json:"repeated"`
	Missed    uint64    `json:"missed"`

	Waiting uint64  `json:"waiting"`
	Lag     float64 `json:"lag_seconds"` // how long this node has seen the oldest message wait
	Overdue bool    `json:"overdue,omitempty"`
	Error   string  `json:"error,omitempty"`
	// Events has the latest event of each kind, for a day.
	Events []SinkEvent `json:"events,omitempty"`

	Summary  string   `json:"summary"`            // the backlog, the totals and the error, in one line
	Problems []string `json:"problems,omitempty"` // the texts of the failing Conditions

	Conditions health.List `json:"-"`
}

// SetConditions sets Conditions and Problems.
func (s *Sink) SetConditions(list health.List) {
	s.Conditions, s.Problems = list, nil
	for i, c := range list {
		list[i].Object = health.Object{Type: "sink", Account: s.Account, Name: s.Name}
		if c.Fails() {
			s.Problems = append(s.Problems, c.Text)
		}
	}
}

// SinkEvent is a gap, a restore or another fact that readers of a sink's rows should know.
type SinkEvent struct {
	Time time.Time `json:"time"`
	Kind string    `json:"kind"`
	Text string    `json:"text"`
}
