// Package fleet describes the health of a hub's edges for operators: which are up to date, which
// are behind and for how long, and what to do about it. The hub's commands, web page, metrics and
// key-value bucket all use these types.
package fleet

import (
	"time"

	"petiole/internal/fleet/plan"
	"petiole/internal/health"
	"petiole/internal/subject"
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
	// Harms has the conditions that changes of plans, or of the hub's store, have caused. [Report.Judge] adds them to Conditions.
	Harms health.List `json:"-"`
	// Acks has the acknowledgements of the reporting program's own events.
	Acks health.Acks `json:"-"`
	// Advice has a sentence for each cause that many edges share. See [Verdict.Shared].
	Advice []string `json:"advice,omitempty"`
	// Unsaved says why the hub cannot save this list, if so. Advice repeats it.
	Unsaved string `json:"unsaved,omitempty"`
	// Invitations lists the unused invitations, sorted by name. They do not count as edges.
	Invitations []Invitation `json:"invitations,omitempty"`
	// MoreStrangers counts the edges that were refused, have never connected successfully, and are
	// not listed in Edges.
	MoreStrangers int `json:"more_strangers,omitempty"`
	// Rollout is the latest upgrade of edges that was ordered at the hub, or nil.
	Rollout *Rollout `json:"rollout,omitempty"`
}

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
	Sinks   []Sink   `json:"sinks,omitempty"` // as the reporting node sees them; only the page has them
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

// Slots is the number of values in a history: one for each half hour of the last day, plus the
// current value.
const Slots = 49

// Edge is the last known state of an edge.
type Edge struct {
	Name    string `json:"name"`
	ID      string `json:"edge_id"` // public device key
	Account string `json:"account,omitempty"`
	Version string `json:"version,omitempty"`
	Address string `json:"addr,omitempty"`
	Node    string `json:"node,omitempty"` // the cluster node to which the edge is or was connected

	Profile // only a hub sets it

	// Stopped says that the edge has ended its last link by a clean stop.
	Stopped bool          `json:"stopped,omitempty"`
	Online  bool          `json:"online"`
	Seen    time.Time     `json:"seen"` // time of the last contact, by the hub's clock
	RTT     time.Duration `json:"rtt_ns"`
	// Carrier is "quic" or "tcp". CarrierReason says how and why the link uses TCP.
	Carrier       string `json:"carrier,omitempty"`
	CarrierReason string `json:"carrier_reason,omitempty"`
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
	// Upgrade is nil for an edge that has said nothing about upgrades from the hub.
	Upgrade *Upgrade `json:"upgrade,omitempty"`
	// SharesLog says that the edge's owner lets the hub read its log. An edge before 0.5 does not report that.
	SharesLog bool `json:"shares_log,omitempty"`
	// Crashes is nil unless the edge shares its log, and that has a crash. Only a hub sets it.
	Crashes *Crashes `json:"crashes,omitempty"`
	// Confirmed is the highest release from the hub that the edge has confirmed. Only a hub sets it.
	Confirmed string `json:"confirmed_version,omitempty"`
	// KnowsRules says that the edge's version can apply the rule of an export. Only a hub sets it.
	KnowsRules bool `json:"knows_rules,omitempty"`
	// PlanVersion says which settings of a plan the edge knew when it last linked. Only a hub sets it.
	PlanVersion plan.Version `json:"plan_version,omitempty"`
	// Wildcards lists the hub's streams that the edge exports to or imports only by a wildcard right. It would not
	// reach them in another cluster. Only a cluster sets it.
	Wildcards []string `json:"wildcard_streams,omitempty"`

	Budget *Budget `json:"budget,omitempty"` // nil if the link has none
	// MostUsed is the highest count that the edge has reported in its latest month. Only a hub sets it.
	MostUsed Use `json:"most_used,omitzero"`
	// BytesSent and BytesReceived count the link's traffic since it started. Only an edge sets them.
	BytesSent     int64 `json:"sent_bytes,omitempty"`
	BytesReceived int64 `json:"received_bytes,omitempty"`

	Exports []Export `json:"exports"`
	// Former has the removed exports that need no attention. Only the hub's tracker gets them.
	Former []Export `json:"former_exports,omitempty"`
	// Expect holds the hub's expectations, by the stream that an export fills. The key "" is for the
	// edge as a whole.
	Expect map[string]plan.Expect `json:"expect,omitempty"`
	Zone   int                    `json:"utc_offset_seconds,omitempty"` // of the edge's local time

	Imports []Import `json:"imports,omitempty"`
	// Handovers describes the imports that the edge has recently lost with a former device, or by a removal. Only a hub sets it.
	Handovers []Handover `json:"handovers,omitempty"`
	Live      []Live     `json:"live,omitempty"`
	// LiveQuiet is since when the hub has had no message on the edge's "up" entries.
	LiveQuiet time.Time `json:"live_quiet_since,omitzero"`
	// EarlierLive holds the part of the counts in Live that the hub made on earlier connections.
	EarlierLive []Live `json:"earlier_live,omitempty"`
	// Domain is the name under which the hub's clients reach the edge's JetStream. DomainRefused
	// says why the edge has none, although it has asked for one.
	Domain        string `json:"domain,omitempty"`
	DomainRefused string `json:"domain_refused,omitempty"`

	MQTTLoss *MQTTLoss `json:"mqtt_loss,omitempty"` // nil if there was none in the last day
	// FailingCopy describes one of the edge's mirrors and sources that has stopped, keeps failing or has missed messages. Only a hub sets it.
	FailingCopy string `json:"failing_copy,omitempty"`

	Disk Disk `json:"disk"`
	// Clock is how far the edge's clock is ahead of the hub's.
	Clock  time.Duration `json:"clock_ns"`
	Errors []Error       `json:"errors,omitempty"` // the newest first
	// History holds the number of waiting messages at the end of each half hour of the last day,
	// oldest first, and then the current number. A value is null if there was no contact with the
	// edge.
	History []*int64 `json:"history,omitempty"`

	// Reported is the edge's own list of conditions. It is nil for an edge before 0.5.
	Reported *Reported `json:"reported,omitempty"`
	// Acks has the acknowledgements of the edge's events. Only a hub sets it.
	Acks health.Acks `json:"acks,omitempty"`

	Verdict
}

// Link identifies one connection of an edge.
type Link struct {
	Account   string    `json:"account,omitempty"`
	Edge      string    `json:"edge_id"`
	Connected time.Time `json:"connected"`
}

// Export describes the flow of messages from an edge to one stream of the hub.
type Export struct {
	Stream   string   `json:"stream"`             // the stream at the edge
	Subjects []string `json:"subjects,omitempty"` // set if the export selects by subject
	Except   []string `json:"except,omitempty"`   // the parts of Subjects that it leaves out
	To       string   `json:"to"`                 // the stream at the hub
	Reduce   string   `json:"reduce,omitempty"`   // the rule, if [Export.Raw]

	// Ledger counts the export's stored, waiting and lost messages; read it with [Export.Counts], and
	// change it only with [Export.SetLedger]. The fields Waiting, Lost, Damaged, Rejected and LostLast summarize it.
	Ledger *Ledger `json:"ledger,omitempty"`
	// Carried holds the counts in Ledger that the hub remembers but the edge does not. They date
	// from hardware that was replaced, from an older version of the edge, or from before the edge
	// was restored from a backup.
	Carried *Ledger `json:"carried,omitempty"`
	// Replaced lists, for each replaced edge device, its share of the counts in Carried, oldest
	// first.
	Replaced []Replaced `json:"replaced,omitempty"`
	// Held and Missing are as in [Replaced], for the present device while it has no accepted offer.
	Held    uint64 `json:"held_at_hub_msgs,omitempty"`
	Missing uint64 `json:"missing_at_hub_msgs,omitempty"`
	// Accepted says that this hub has accepted the export, so its stream should have what counts as stored.
	Accepted bool `json:"accepted,omitempty"`
	// Key identifies the export among those of its edge, whichever local stream the export
	// currently reads. It is empty for older edges.
	Key string `json:"key,omitempty"`
	// Epoch changes when the edge's ledger is reset or restored from a backup.
	Epoch uint32 `json:"epoch,omitempty"`
	// Restore is set if the edge's store came from a backup.
	Restore Restore `json:"restore,omitzero"`
	// Provisional is true while messages that count as lost may still turn out to be at the hub.
	Provisional bool `json:"provisional,omitempty"`
	// KnownDamage is the count for Charged that the edge has. Its reports carry that here, and
	// not in Ledger, because older hubs do not know the cause.
	KnownDamage uint64 `json:"known_hub_damage,omitempty"`
	// Charged is the part of the ledger's [HubDamaged] that the hub's position still counts as stored.
	Charged uint64 `json:"charged_hub_damage,omitempty"`
	// Retired says that the export is no longer configured. It is listed while its messages
	// wait, and for a day after a loss.
	Retired bool `json:"retired,omitempty"`

	Activity
	// Slack is how much later than LastMessage a paused export may have had a message that its edge
	// has not reported. It is zero if that is unknown.
	Slack time.Duration `json:"last_message_slack_ns,omitempty"`
	// Watched is when the hub first saw the export, if nothing is known about its last message.
	Watched time.Time `json:"watched,omitzero"`

	Waiting      uint64    `json:"waiting_msgs"` // messages that have not reached the hub yet
	WaitingBytes uint64    `json:"waiting_bytes"`
	Oldest       time.Time `json:"oldest,omitzero"` // time of the oldest waiting message
	Comes        float64   `json:"comes_per_second"`
	Leaves       float64   `json:"leaves_per_second"`
	Lost         uint64    `json:"lost_msgs"` // messages that the edge acknowledged and that were lost, for any [Cause]
	// Damaged and Rejected are parts of Lost: messages lost to disk damage, and messages that the
	// hub's stream refused because of its settings.
	Damaged  uint64 `json:"damaged_msgs,omitempty"`
	Rejected uint64 `json:"rejected_msgs,omitempty"`
	// LostLast is the time of the latest loss, or zero if it is unknown.
	LostLast time.Time `json:"lost_last,omitzero"`
	Error    string    `json:"error,omitempty"`  // why the export is not making progress
	Paused   string    `json:"paused,omitempty"` // the schedule or budget for which its messages wait
	// Occurred is set if Error reports a loss that no count shows. That is an event, so it can be acknowledged.
	Occurred time.Time `json:"error_occurred,omitzero"`
	// Inferred is true if the edge has not reported on the export since it connected, so the values
	// are only what the hub knows. The export's losses and the age of its backlog are then unknown.
	Inferred bool `json:"-"`
	// Reported is the last ledger that came from a report, if Inferred is true. It may be nil.
	Reported *Ledger `json:"-"`
	// SinceReport is the part of the ledger's stored messages that the hub has added since the edge's
	// report. It may include resent messages that the report still counts as lost.
	SinceReport uint64 `json:"-"`
}

// Set returns the subjects that the export selects. It is empty for the export of a stream.
func (x *Export) Set() subject.Set { return subject.Captured(x.Subjects, x.Except) }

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
