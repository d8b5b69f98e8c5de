package service

import (
	"bytes"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/wire"
)

// stuckAhead is how far a stream's time must be ahead of the clock for [api.HeaderClock].
const stuckAhead = time.Minute

// clockFloor precedes this release, so a right clock is never earlier.
var clockFloor = time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC)

// withClock adds the clock to the header of an exported message whose timestamp will be wrong.
// Timestamps never decrease, so a clock that was once ahead spoils all later ones. The header must not
// get the message refused.
func (in *Intake) withClock(subj, header, data []byte, now time.Time) []byte {
	if bytes.Contains(header, []byte(api.HeaderExportTime)) { // copied from another message
		header = wire.WithoutHeader(nil, header, api.HeaderExportTime)
	}
	if in.lastTime.Load() <= now.UnixNano()+int64(stuckAhead) {
		return header
	}
	cfg := in.r.Config()
	add := func(key string) {
		if with := withLastHeader(header, key, now.UTC().Format(time.RFC3339Nano)); stream.Fits(cfg, with, data) {
			header = with
		}
	}
	exported := cfg.IsCapture()
	if exported {
		add(api.HeaderClock)
	} else if !cfg.IsMQTT() {
		exported, _ = in.env.Exports(in.r.ID, subj)
	}
	// After a start without a battery, the stream's time is closer to the truth than the clock.
	unset := now.Before(in.r.Created) && now.Before(clockFloor)
	if exported && !unset && !cfg.AllowMsgSchedules { // firings would inherit the header
		add(api.HeaderExportTime)
	}
	return header
}
