package report

import (
	"time"

	"petiole/internal/fleet"
	"petiole/sync/internal/display"
)

// mqttChange returns how urgently a change of the MQTT losses must be reported.
func mqttChange(was, is *fleet.MQTTLoss) int {
	switch {
	case !was.Alike(is):
		return urgent
	case is != nil && was.Msgs != is.Msgs:
		return minor
	}
	return unchanged
}

// addMQTTLoss sets the losses that the edge has reported, which may be nil. The caller must have set e.Clock.
func addMQTTLoss(e *fleet.Edge, reported *fleet.MQTTLoss, now time.Time) {
	if reported == nil {
		return
	}
	last := reported.Last.Add(-e.Clock.Round(time.Minute))
	loss := fleet.MQTTLoss{Msgs: reported.Msgs, AtLeast: reported.AtLeast, Last: last, Cause: display.Printable(reported.Cause)}
	if loss.Recent(now) && loss.Last.Sub(now) < 24*time.Hour { // the time comes from the edge, and may be one that JSON cannot encode
		e.MQTTLoss = &loss
	}
}
