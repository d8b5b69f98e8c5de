package fleet

import (
	"time"

	"petiole/internal/base/health"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/unstored"
)

// Slots is the number of values in a history: one for each half hour of the last day, plus the
// current value.
const Slots = 49

// Edge is the last known state of an edge. Its own fields come from the link and the registry.
type Edge struct {
	Name    string `json:"name"`
	ID      string `json:"edge_id"` // public device key
	Account string `json:"account,omitempty"`
	Version string `json:"version,omitempty"`
	Address string `json:"addr,omitempty"`
	Node    string `json:"node,omitempty"` // the cluster node to which the edge is or was connected
	Site    bool   `json:"site,omitempty"` // the edge is a hub that has joined this one
	// Clustered says that the site is a cluster.
	Clustered bool `json:"clustered,omitempty"`

	Profile // only a hub sets it
	// Hours is nil unless the fleet file gives the edge a calendar. Only a hub sets it.
	Hours *Hours `json:"hours,omitempty"`

	// Stopped says that the edge has ended its last link by a clean stop.
	Stopped bool      `json:"stopped,omitempty"`
	Online  bool      `json:"online"`
	Seen    time.Time `json:"seen"` // time of the last contact, by the hub's clock
	// Unheard is how long the hub had heard nothing when it gave the link up at Seen.
	Unheard time.Duration `json:"unheard_ns,omitempty"`
	RTT     time.Duration `json:"rtt_ns"`
	// Transport is "quic" or "tcp". TransportReason says how and why the link uses TCP, and whether lost packets slow it down.
	Transport       string `json:"carrier,omitempty"`
	TransportReason string `json:"carrier_reason,omitempty"`
	// Obstacle says why work waits on the edge's current path, while it finds no better one. At an edge
	// without a link it says why its proxy refuses.
	Obstacle string `json:"obstacle,omitempty"`
	// Connected is when the edge's current or last connection began. It is zero at an edge.
	Connected time.Time `json:"connected,omitzero"`
	// Revoked is when the edge was revoked, or zero.
	Revoked time.Time `json:"revoked,omitzero"`
	// Moved is true if the revoked edge has joined another account or cluster. It delivers its backlog there.
	Moved bool `json:"moved,omitempty"`
	// Refused is the reason why a reachable hub refuses the edge, or why the edge does not trust
	// the hub.
	Refused string `json:"refused,omitempty"`
	// Stranger is true for an edge that was refused and has never connected successfully. Its name
	// is unverified.
	Stranger bool `json:"stranger,omitempty"`
	// Stray says why a machine with a known key cannot deliver. Only the hub's registry knows that.
	Stray *health.Condition `json:"-"`
	// BadLogin is true if Stranger is true and the reason was invalid credentials.
	BadLogin bool `json:"bad_login,omitempty"`
	// Orphaned is true if the hub node that the edge was connected to has stopped since the last
	// contact. The edge needs time to reach another node.
	Orphaned bool `json:"orphaned,omitempty"`
	// Absent is true once the hub has seen the edge silent for a while. A later restart of the hub or of a
	// node is then not the cause.
	Absent bool `json:"absent,omitempty"`

	// Plan says whether the edge has applied the settings that the hub gave it. It is nil for an
	// edge that did not join by invitation.
	Plan *plan.Status `json:"plan,omitempty"`
	// Logins says how the edge's clients log in. It is nil unless its owner lets the plan give them users. Only a hub sets it.
	Logins *logins.Usage `json:"logins,omitempty"`
	// Collects is the device key of the shop's old computer, while the hub collects that. Only a hub sets it.
	Collects string `json:"collects,omitempty"`
	// Collected is that computer, in a list that [LinkCollected] has seen.
	Collected *Edge `json:"-"`
	// Upgrade is nil for an edge that has said nothing about upgrades from the hub.
	Upgrade *Upgrade `json:"upgrade,omitempty"`
	// Crashes is nil unless the edge shares its log, and that has a crash. Only a hub sets it.
	Crashes *Crashes `json:"crashes,omitempty"`
	// KnowsRules is false only in the stored record of an edge that had neither rules nor a ledger. Only a hub sets it.
	KnowsRules bool `json:"knows_rules,omitempty"`
	// PlanVersion says which settings of a plan the edge knew when it last linked. Only a hub sets it.
	PlanVersion plan.Version `json:"plan_version,omitempty"`
	// Wildcards lists the hub's streams that the edge exports to or imports only by a wildcard right. It would not
	// reach them in another cluster. Only a cluster sets it.
	Wildcards []string `json:"wildcard_streams,omitempty"`

	// BytesSent and BytesReceived count the link's traffic since it started. Only an edge sets them.
	BytesSent     int64 `json:"sent_bytes,omitempty"`
	BytesReceived int64 `json:"received_bytes,omitempty"`

	Exports []Export `json:"exports"`
	// Former has the removed exports that need no attention. Only the hub's tracker gets them.
	Former []Export `json:"former_exports,omitempty"`
	// Completeness says how far each target stream is complete. Only a hub sets it.
	Completeness []Completeness `json:"books,omitempty"`
	// Expect holds the hub's expectations, by the stream that an export fills. The key "" is for the
	// edge as a whole.
	Expect map[string]plan.Expect `json:"expect,omitempty"`

	Imports []Import `json:"imports,omitempty"`
	Live    []Live   `json:"live,omitempty"`
	// Domain is the name under which the hub's clients reach the edge's JetStream. DomainRefused
	// says why the edge has none, although it has asked for one.
	Domain        string `json:"domain,omitempty"`
	DomainRefused string `json:"domain_refused,omitempty"`

	// History holds the number of waiting messages at the end of each half hour of the last day,
	// oldest first, and then the current number. A value is null if there was no contact with the
	// edge.
	History []*int64 `json:"history,omitempty"`

	EdgeReport
	EdgeRecord
	Verdict
}

// EdgeReport is what an edge says about itself.
type EdgeReport struct {
	Disk Disk `json:"disk"`
	// Clock is how far the edge's clock is ahead of the hub's.
	Clock    time.Duration `json:"clock_ns"`
	Zone     int           `json:"utc_offset_seconds,omitempty"` // of the edge's local time
	Errors   []Error       `json:"errors,omitempty"`             // the newest first
	Budget   *Budget       `json:"budget,omitempty"`             // nil if the link has none
	MQTTLoss *MQTTLoss     `json:"mqtt_loss,omitempty"`          // nil if there was none in the last day
	// Unstored lists recent messages that the edge has not stored. Its names are as private as the log. Only a hub sets it.
	Unstored []unstored.Entry `json:"unstored,omitempty"`
	// FailingCopy describes one of the edge's mirrors and sources that has stopped, keeps failing or has missed messages. Only a hub sets it.
	FailingCopy string `json:"failing_copy,omitempty"`
	// SharesLog says that the edge's owner lets the hub read its log.
	SharesLog bool `json:"shares_log,omitempty"`
	// Reported is the edge's own list of conditions. A stored record may lack it.
	Reported *Reported `json:"reported,omitempty"`
	// Below is nil unless the edge is a site. Only its head office sets it.
	Below *Below `json:"below,omitempty"`
	// Watermarking goes only to the hub's completeness logs.
	Watermarking Watermarking `json:"marking,omitzero"`
}

// EdgeRecord is what the hub remembers about an edge. It outlasts each report and connection.
type EdgeRecord struct {
	// Acks has the acknowledgements of the edge's events.
	Acks health.Acks `json:"acks,omitempty"`
	// Confirmed is the highest release from the hub that the edge has confirmed.
	Confirmed string `json:"confirmed_version,omitempty"`
	// MostUsed is the highest count that the edge has reported in its latest month.
	MostUsed Use `json:"most_used,omitzero"`
	// FormerStreams names the edge's own streams from which removed exports have taken messages.
	FormerStreams []string `json:"former_streams,omitempty"`
	// Handovers describes the imports that the edge has recently lost with a former device, or by a removal.
	Handovers []Handover `json:"handovers,omitempty"`
	// FormerSources is nil unless the edge has replaced a computer that watched sources.
	FormerSources *FormerSources `json:"former_sources,omitempty"`
	// FormerClients is nil unless the edge has replaced a computer that reported its logins.
	FormerClients *logins.Handover `json:"former_clients,omitempty"`
	// LostBelow is [Below.Lost] at its latest rise. Heard is when this hub learned of that.
	LostBelow Count `json:"lost_below,omitzero"`
	// Refilled is when a site's first unacknowledged refill began, by this hub's clock.
	Refilled time.Time `json:"refilled,omitzero"`
	// LiveQuiet is since when the hub has had no message on the edge's "up" entries.
	LiveQuiet time.Time `json:"live_quiet_since,omitzero"`
	// EarlierLive holds the part of the counts in Live that the hub made on earlier connections.
	EarlierLive []Live `json:"earlier_live,omitempty"`
}

// Link identifies one connection of an edge.
type Link struct {
	Account   string    `json:"account,omitempty"`
	Edge      string    `json:"edge_id"`
	Connected time.Time `json:"connected"`
}

// Disk describes the file system of an edge's store.
type Disk struct {
	Free int64 `json:"free"` // bytes; -1: unknown
	Size int64 `json:"size"` // bytes; 0: unknown
	Full bool  `json:"full"` // true if the edge refuses messages for lack of space
	// Limit names the configured limit that causes messages to be refused although the disk has
	// space.
	Limit string `json:"limit,omitempty"`
}

// Error is an error that an edge has reported, with its time.
type Error struct {
	Time time.Time `json:"time"`
	Text string    `json:"text"`
}
