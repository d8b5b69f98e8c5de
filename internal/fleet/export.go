package fleet

import (
	"time"

	"petiole/internal/base/subject"
)

// Export describes the flow of messages from an edge to one stream of the hub.
// Its own fields are derived again at each observation.
type Export struct {
	ExportReport
	ExportRecord

	// Rejected is the part of Lost that the hub's stream has refused because of its settings.
	Rejected uint64 `json:"rejected_msgs,omitempty"`
	// Charged is the part of the ledger's [HubDamaged] that the hub's position still counts as stored.
	Charged uint64 `json:"charged_hub_damage,omitempty"`
	// Inferred is true if the edge has not reported on the export since it connected, so the values
	// are only what the hub knows. The export's losses and the age of its backlog are then unknown.
	Inferred bool `json:"-"`
	// SinceReport is the part of the ledger's stored messages that the hub has added since the edge's
	// report. It may include resent messages that the report still counts as lost.
	SinceReport uint64 `json:"-"`
	// Arrivals is the same for all exports to one stream. It goes only to the hub's completeness logs.
	Arrivals Arrivals `json:"arrivals,omitzero"`
}

// ExportReport is what an edge says about an export. Only this part crosses the link.
type ExportReport struct {
	Stream   string   `json:"stream"`             // the stream at the edge
	Subjects []string `json:"subjects,omitempty"` // set if the export selects by subject
	Except   []string `json:"except,omitempty"`   // the parts of Subjects that it leaves out
	To       string   `json:"to"`                 // the stream at the hub
	Reduce   string   `json:"reduce,omitempty"`   // the rule, if [Export.Raw]

	// Ledger counts the export's stored, waiting and lost messages; read it with [Export.Counts], and
	// change it only with [Export.SetLedger]. The fields Waiting, Lost, Damaged, Rejected and LostLast summarize it.
	Ledger *Ledger `json:"ledger,omitempty"`
	// Key identifies the export among those of its edge, whichever local stream the export
	// currently reads. A stored record may lack it.
	Key string `json:"key,omitempty"`
	// Epoch changes when the edge's ledger is reset or restored from a backup.
	Epoch uint32 `json:"epoch,omitempty"`
	// Restore is set if the edge's store came from a backup.
	Restore Restore `json:"restore,omitzero"`
	// Provisional is true while messages that count as lost may still turn out to be at the hub.
	Provisional bool `json:"provisional,omitempty"`
	// KnownDamage is the count for [Export.Charged] that the edge has. Its reports carry that here, and
	// not in Ledger.
	KnownDamage uint64 `json:"known_hub_damage,omitempty"`
	// Retired says that the export is no longer configured. It is listed while its messages
	// wait, and for a day after a loss.
	Retired bool `json:"retired,omitempty"`
	// Watermark is zero until the export has answered a [WatermarkNotice]. It goes only to the hub's completeness logs.
	Watermark Watermark `json:"mark,omitzero"`
	// Audit is set in the first export to each stream of the hub. It goes only to the completeness logs too.
	Audit *Audit `json:"audit,omitempty"`
	// ResidualCopies may be nil in a stored record.
	ResidualCopies *ResidualCopies `json:"remains,omitempty"`
	// StreamMissing says that the edge lacks the stream that the export names.
	StreamMissing bool `json:"stream_missing,omitempty"`
	// Uncounted is the time of the latest loss that no count shows, by the edge's clock. It does not expire.
	Uncounted time.Time `json:"uncounted_loss,omitzero"`

	Activity
	// Slack is how much later than LastMessage a paused export may have had a message that its edge
	// has not reported. It is zero if that is unknown.
	Slack time.Duration `json:"last_message_slack_ns,omitempty"`

	Waiting      uint64    `json:"waiting_msgs"` // messages that have not reached the hub yet
	WaitingBytes uint64    `json:"waiting_bytes"`
	Oldest       time.Time `json:"oldest,omitzero"` // time of the oldest waiting message
	Comes        float64   `json:"comes_per_second"`
	Leaves       float64   `json:"leaves_per_second"`
	Lost         uint64    `json:"lost_msgs"` // messages that the edge acknowledged and that were lost, for any [Cause]
	// Damaged is the part of Lost that disk damage has taken.
	Damaged uint64 `json:"damaged_msgs,omitempty"`
	// LostLast is the time of the latest loss, or zero if it is unknown.
	LostLast time.Time `json:"lost_last,omitzero"`
	Error    string    `json:"error,omitempty"`  // why the export is not making progress
	Paused   string    `json:"paused,omitempty"` // the schedule or budget for which its messages wait
	// Occurred is set if Error reports a loss that no count shows. That is an event, so it can be acknowledged.
	Occurred time.Time `json:"error_occurred,omitzero"`
}

// ExportRecord is what the hub remembers about an export. It outlasts each report.
//
// The export's ledger is the edge's own plus Carried, and the ledgers in Replaced are a part of Carried. Who counts
// what the hub's stream has lost depends on the device:
//
//	present, with an accepted offer  the edge does, in its own ledger
//	present, without one             the hub does, by Held, in Missing
//	replaced                         the hub does, in the same fields of its entry in Replaced
type ExportRecord struct {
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
	// Watched is when the hub first saw the export, if nothing is known about its last message.
	Watched time.Time `json:"watched,omitzero"`
}

// Set returns the subjects that the export selects. It is empty for the export of a stream.
func (x *Export) Set() subject.Set { return subject.Captured(x.Subjects, x.Except) }
