package completeness

import "petiole/internal/fleet"

// Cause says why a period is, or was, not complete. Each name of a [fleet.Cause] is one too.
type Cause string

// The causes that no ledger counts as lost.
const (
	Replaced    Cause = "edge_replaced"
	Revoked     Cause = "edge_revoked"
	ExportEnded Cause = "export_ended"
	Uncounted   Cause = "uncounted"
	ReusedID    Cause = "reused_id"
	Clock       Cause = "clock"
	SinkGap     Cause = "sink_gap"
	SinkMissing Cause = "sink_missing"
	Unrecorded  Cause = "unrecorded" // only a sink still knows the computer

	NoStream     = Cause(fleet.NoStream)
	RemovedEarly = Cause(fleet.RemovedEarly)
	MQTTDropped  = Cause(fleet.MQTTDropped)

	EdgesMissing Cause = "edges_missing" // a site answers for fewer edges than before
	Indirect     Cause = "indirect"      // of unknown time; see [Supply]
	Trimmed      Cause = "trimmed"       // of unknown time; see [fleet.Basis]

	// These are of waiting time; see [Omission].
	MistypedTarget Cause = "mistyped_target"
	MistypedSource Cause = "mistyped_source"
	UnknownEdge    Cause = "unknown_edge"

	Unproven Cause = "unproven" // of closed time that was unknown
	Returned Cause = "returned" // of waiting time
	Ended    Cause = "ended"    // of the complete time after the last computer or export
)

var causeTexts = map[Cause]string{
	Replaced:     "replaced without a final report",
	Revoked:      "revoked or forgotten without a final report",
	ExportEnded:  "the export has ended, or has another target",
	Uncounted:    "a loss that the edge cannot count",
	ReusedID:     "not stored: a known ID with another payload",
	Clock:        "stored with a wrong clock",
	SinkGap:      "removed from the stream before the sink wrote them",
	SinkMissing:  "the destination has lost rows",
	Unrecorded:   "the hub has lost its record of this computer",
	NoStream:     "acknowledged while no stream stored them",
	RemovedEarly: "removed at the edge before the export ran",
	MQTTDropped:  "acknowledged over MQTT, but denied or too large",
	EdgesMissing: "the site no longer answers for some of its edges",
	Indirect:     "the site's edges fill another stream than it exports",
	Trimmed:      "the site's stream had removed messages before its export began",
	Unproven:     "no record covers this time",
	Returned:     "a computer or export has returned after its end",
	Ended:        "nothing is exported any more",

	MistypedTarget: "the export's target seems mistyped",
	MistypedSource: "the exported stream's name seems mistyped",
	UnknownEdge:    "the hub refuses an edge that it does not know",
}

func causeOf(c fleet.Cause) Cause { return Cause(c.String()) }

// Text describes the cause for display.
func (c Cause) Text() string {
	if text, ok := causeTexts[c]; ok {
		return text
	}
	for counted := range fleet.Cause(fleet.NumCauses) {
		if causeOf(counted) == c {
			return counted.Text()
		}
	}
	return string(c)
}

// Family gives one name to the causes between which a gap can change.
func (c Cause) Family() Cause {
	if c == causeOf(fleet.HubDeleted) {
		return causeOf(fleet.HubRestored)
	}
	return c
}

// Unlogged reports whether c is that of an [Omission] whose edge has no log for the stream.
func (c Cause) Unlogged() bool { return c == MistypedTarget || c == UnknownEdge }

// OfSink reports whether the loss has happened after the stream, so that no log has it.
func (c Cause) OfSink() bool { return c == SinkGap || c == SinkMissing }

// alarms reports whether a gap needs an alarm of its own. The others have one already.
func (c Cause) alarms() bool {
	return c != ExportEnded && c != Uncounted && c != ReusedID && c != causeOf(fleet.HubDamaged)
}
