package export

import (
	"time"

	"petiole/internal/base/subject"
)

// latest dates an export's newest message.
type latest struct {
	Acked uint64 `json:"acked,omitempty"` // the messages that the export's streams had accepted then
	Time  int64  `json:"time"`            // in Unix seconds; without a message, when the export began
	Some  bool   `json:"some,omitempty"`  // the export has had a message
}

// times returns the time of the newest message, or else when the export began.
func (l latest) times() (message, began time.Time) {
	switch at := time.Unix(l.Time, 0).UTC(); {
	case l.Time == 0:
	case l.Some:
		message = at
	default:
		began = at
	}
	return message, began
}

// noteLatest updates r.Latest. It takes the time from the stream, because after a start the messages
// may be old.
func (r *record) noteLatest(now time.Time) {
	var acked uint64
	for _, l := range r.Streams {
		acked += l.Acked
	}
	if acked > r.Latest.Acked {
		var newest int64
		for _, l := range r.Streams {
			if l.src != nil && l.Acked > 0 {
				newest = max(newest, tally(l.src, r.To, 0, true).State.LastTime/int64(time.Second))
			}
		}
		r.Latest.Time, r.Latest.Some = newest, true
	}
	if r.Latest.Time == 0 || r.Latest.Time > now.Unix() { // the clock may have gone back
		r.Latest.Time = now.Unix()
	}
	r.Latest.Acked = acked
}

// inheritLatest gives each configured export the time of a former export of the same messages. So
// another target does not end an alarm for silence.
func inheritLatest(records []*record) {
	for _, r := range records {
		for _, old := range records {
			succeeds := !r.retired && old.retired && old.Latest.Time != 0
			sameStream := r.Account == old.Account && r.Stream == old.Stream
			sameMessages := sameStream && (r.Stream != "" || subject.AnyOverlap(r.Subjects, old.Subjects))
			if !succeeds || !sameMessages {
				continue
			}
			own, former := &r.Latest, old.Latest
			newerMessage := former.Some && (!own.Some || former.Time > own.Time)
			longerWait := !former.Some && !own.Some && (own.Time == 0 || former.Time < own.Time)
			if newerMessage || longerWait {
				own.Time, own.Some = former.Time, former.Some
			}
		}
	}
}
