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
	Pending bool   `json:"pending,omitempty"`
	Misses  []Miss `json:"misses,omitempty"`
}

// MissCause says why an export has never had a message.
type MissCause string

// The causes of misses.
const (
	NoStream     MissCause = "no_stream"     // the message was acknowledged while no stream had its subject
	RemovedEarly MissCause = "removed_early" // its stream had removed it before the export ran
	MQTTDropped  MissCause = "mqtt_dropped"  // it was acknowledged, but denied or too large
)

// MissKind identifies a miss within an [Audit].
type MissKind struct {
	Cause MissCause `json:"cause"`
	// Early says that the messages precede the export's configuration. Only the hub knows whether it was due then.
	Early bool `json:"early,omitempty"`
}

// Miss sums the messages of one kind. Its counts are upper bounds, and only grow.
type Miss struct {
	MissKind
	unstored.TimedCount
}
