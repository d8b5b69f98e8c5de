package service

import (
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/stream"
)

// stuckAhead is how far a stream's time must be ahead of the clock for [api.HeaderClock].
const stuckAhead = time.Minute

// withClock adds [api.HeaderClock] to the header of a captured message whose timestamp will be wrong.
// Timestamps never decrease, so a clock that was once ahead spoils all later ones. The header must not
// get the message refused.
func (in *Intake) withClock(header, data []byte, now time.Time) []byte {
	if in.lastTime.Load() <= now.UnixNano()+int64(stuckAhead) || !in.r.Config().IsCapture() {
		return header
	}
	with := withLastHeader(header, api.HeaderClock, now.UTC().Format(time.RFC3339Nano))
	if !stream.Fits(in.r.Config(), with, data) {
		return header
	}
	return with
}
