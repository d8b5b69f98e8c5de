package export

import (
	"errors"
	"time"

	"petiole/internal/jetstream"
)

// A disk image or a copy of the store may be put back without `storage restore`. It looks like a restart
// until the hub answers with results that the store lacks. The hub may then have fuller summaries of the
// open windows, so no new reading may join them. A delay changes no result, so new readings wait a little
// for that answer.

const (
	// hubPatience and maxDelayed bound that wait, in time and in bytes of readings.
	hubPatience = time.Minute
	maxDelayed  = 256 << 10
)

// ErrAwaitsHub says that [Reduction.Read] should be called again after a pause.
var ErrAwaitsHub = errors.New("the new readings wait for the hub's answer")

// noticeImage treats the store as restored once the hub has revealed that it went back. It reports
// whether the hub has answered.
func (r *Reduction) noticeImage() (answered bool) {
	d, _, answered := r.ledger.results()
	if d.Renewals > r.Doubts.Renewals {
		if r.Unchecked {
			r.Mixed = time.Now().Unix()
		}
		if r.BackupEnds == nil {
			r.BackupEnds = map[string]uint64{uidOf(r.src): r.src.Opened()}
		}
	}
	if d.Renewals != r.Doubts.Renewals || answered && r.Unchecked {
		r.Doubts.Renewals, r.Unchecked, r.changed = d.Renewals, false, true
	}
	return answered
}

// readUnchecked reads while the hub has not answered. mayWait permits [ErrAwaitsHub].
func (r *Reduction) readUnchecked(last uint64, mayWait bool) error {
	through, opened := r.Positions[0].Through, r.src.Opened()
	if through < opened {
		return r.readThrough(min(opened, last))
	}
	if through == opened && opened > 0 && r.core.Counts().Open > 0 {
		have := r.src.DurableState()
		delayed := (last - through) * (have.Bytes / max(have.Msgs, 1))
		if mayWait && time.Since(r.opened) < hubPatience && delayed < maxDelayed && !bounded(r.src) {
			return ErrAwaitsHub
		}
		r.Unchecked = true
	}
	return r.readThrough(last)
}

// bounded reports whether src limits the number or the size of its messages.
func bounded(src Source) bool {
	st, ok := src.(*jetstream.Stream)
	return ok && (st.SharedConfig().MaxMsgs > 0 || st.SharedConfig().MaxBytes > 0)
}
