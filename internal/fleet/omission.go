package fleet

import (
	"time"

	"petiole/internal/fleet/unstored"
)

// Audit is an edge's evidence about the acknowledged messages that its exports to one stream have never had. No
// ledger counts those. Its times are the edge's. A value is never changed.
type Audit struct {
	// Applied is when the exports last gained subjects or a stream by a change of the configuration.
	Applied time.Time `json:"applied,omitzero"`
	// Pending says that one of them has not started yet, so its evidence is still to come.
	Pending   bool       `json:"pending,omitempty"`
	Omissions []Omission `json:"omissions,omitempty"`
}

// OmissionCause says why an export has never had a message.
type OmissionCause string

// The causes of omissions.
const (
	NoStream     OmissionCause = "no_stream"     // the message was acknowledged while no stream had its subject
	RemovedEarly OmissionCause = "removed_early" // its stream had removed it before the export ran
	MQTTDropped  OmissionCause = "mqtt_dropped"  // it was acknowledged, but denied or too large
)

// OmissionKind identifies an omission within an [Audit].
type OmissionKind struct {
	Cause OmissionCause `json:"cause"`
	// Early says that the messages precede the export's configuration. Only the hub knows whether it was due then.
	Early bool `json:"early,omitempty"`
}

// Omission sums the messages of one kind. Its counts are upper bounds, and only grow.
type Omission struct {
	OmissionKind
	unstored.Tally
}
