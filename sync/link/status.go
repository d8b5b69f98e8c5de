package link

import (
	"time"

	"petiole/internal/accounts"
	"petiole/internal/fleet"
	"petiole/sync/export"
)

// EdgeStatus is a snapshot of an edge's side of the link.
type EdgeStatus struct {
	EdgeID        string         `json:"edge_id"`
	Connected     bool           `json:"connected"`
	Since         time.Time      `json:"since,omitzero"` // connected or disconnected since
	URL           string         `json:"url,omitempty"`
	LearnedURLs   []string       `json:"learned_urls,omitempty"` // of the hub's other nodes
	HubName       string         `json:"hub_name,omitempty"`
	HubID         string         `json:"hub_id,omitempty"`
	HubVersion    string         `json:"hub_version,omitempty"`
	HubAccount    string         `json:"hub_account,omitempty"` // whose streams are filled there
	RTT           time.Duration  `json:"rtt_ns,omitempty"`
	Attempts      uint64         `json:"attempts"` // since the last connection
	Connects      uint64         `json:"connects"` // connections so far
	LastError     string         `json:"last_error,omitempty"`
	LastErrorTime time.Time      `json:"last_error_time,omitzero"`
	Refused       bool           `json:"refused,omitempty"` // the last error is about a hub that answers
	Exports       []ExportStatus `json:"exports"`
}

// ExportStatus is a snapshot of one export at the edge.
type ExportStatus struct {
	Account string `json:"account,omitempty"` // whose the stream is
	Stream  string `json:"stream"`
	// Subjects are what it is chosen by, if by subject; Stream has them.
	Subjects []string `json:"subjects,omitempty"`
	// Overlaps are streams that have some of the subjects and not all, which holds it up.
	Overlaps    []string `json:"overlaps,omitempty"`
	To          string   `json:"to"`
	Active      bool     `json:"active"`      // accepted by the hub, batches flow
	First       uint64   `json:"first"`       // first sequence held here
	Last        uint64   `json:"last"`        // last durable sequence here
	Through     uint64   `json:"through"`     // hub holds everything up to here
	Incarnation uint64   `json:"incarnation"` // 0: not started
	Base        uint64   `json:"base"`
	Regressions uint64   `json:"regressions"` // new incarnations after a lost tail
	LagMsgs     uint64   `json:"lag_msgs"`    // messages that wait for the hub
	// LagBytes estimates their bytes from the stream's average message.
	LagBytes uint64 `json:"lag_bytes"`
	// LagAge is the age of the oldest message that the hub does not have.
	LagAge      time.Duration `json:"lag_age_ns"`
	InFlight    int64         `json:"in_flight_bytes"`
	MsgRate     float64       `json:"msgs_per_second"`
	ByteRate    float64       `json:"bytes_per_second"`
	Sent        uint64        `json:"msgs_acknowledged"` // by this process
	Gaps        uint64        `json:"gaps"`              // runs of messages lost before replay
	GapMsgs     uint64        `json:"gap_msgs"`          // sequences in them
	DamagedMsgs uint64        `json:"damaged_msgs"`      // of these, damaged on disk
	// DroppedMsgs counts the messages that limits, purges and deletions removed before the hub had them.
	DroppedMsgs   uint64    `json:"dropped_msgs"`
	Failing       bool      `json:"failing"` // it does not proceed, because of LastError; otherwise that is past
	LastError     string    `json:"last_error,omitempty"`
	LastErrorTime time.Time `json:"last_error_time,omitzero"`
	// Advice names something that works as configured, but may not be what the operator wants.
	Advice string `json:"advice,omitempty"`
	// Ledger has the counts since the export began. LagMsgs and DroppedMsgs summarize it.
	Ledger fleet.Ledger `json:"ledger"`
	// Retired is that of [fleet.Export].
	Retired bool `json:"retired,omitempty"`

	view *export.View // nil in a status that was decoded
}

// Lost returns how many messages the hub does not have and will not get.
func (s *ExportStatus) Lost() uint64 { return s.Ledger.Lost.Total().Msgs }

// Label names what is exported as its owner has chosen it.
func (s *ExportStatus) Label() string { return chosen(s.Account, s.Stream, s.Subjects) }

// Label names the edge's stream, with whose it is there.
func (x *EdgeExport) Label() string { return accounts.Label(x.Account, x.Stream) }

// HubStatus is a snapshot of a hub's side of all links.
type HubStatus struct {
	Addr        string     `json:"addr"`
	Fingerprint string     `json:"fingerprint"` // "sha256:…" of the certificate
	Refused     uint64     `json:"refused"`     // connections refused so far
	LastError   string     `json:"last_error,omitempty"`
	ErrorTime   time.Time  `json:"last_error_time,omitzero"`
	Edges       []EdgeConn `json:"edges"`
	Down        string     `json:"down,omitempty"` // why the hub does not listen at the moment
}

// EdgeConn is one edge connected to a hub.
type EdgeConn struct {
	EdgeID  string        `json:"edge_id"`
	Name    string        `json:"name"`
	User    string        `json:"user,omitempty"`
	Account string        `json:"account,omitempty"` // whose streams it fills
	Version string        `json:"version,omitempty"`
	Addr    string        `json:"addr"`
	Since   time.Time     `json:"since"`
	RTT     time.Duration `json:"rtt_ns"`
	Exports []EdgeExport  `json:"exports"`
}

// EdgeExport is one export of a connected edge, as the hub sees it.
type EdgeExport struct {
	Account     string  `json:"account,omitempty"` // whose the edge's stream is there
	Stream      string  `json:"stream"`            // the edge's stream
	To          string  `json:"to"`                // the hub's
	UID         string  `json:"uid"`
	Incarnation uint64  `json:"incarnation"`
	Through     uint64  `json:"through"`
	Msgs        uint64  `json:"msgs"`     // received in all
	GapMsgs     uint64  `json:"gap_msgs"` // sequences received as gaps
	MsgRate     float64 `json:"msgs_per_second"`
	ByteRate    float64 `json:"bytes_per_second"`
	Error       string  `json:"error,omitempty"`
	// Namesake is another connected edge with the same name that fills the same stream.
	Namesake string `json:"namesake,omitempty"`
}
