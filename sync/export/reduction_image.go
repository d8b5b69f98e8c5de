package export

import (
	"errors"
	"time"

	"petiole/internal/jetstream"
)

// A disk image or a copy of the store may be put back without `storage restore`. It looks like a restart
// until the hub answers with results that the store lacks. The hub may then have fuller summaries of the
// open windows, so no new reading may join them. It may have later changes, so none may count as unchanged.
// A delay changes no result, so new readings wait a little for that answer.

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
	wentBack := d.Renewals > r.Doubts.Renewals
	if wentBack && (r.Unchecked || r.answered) { // after an earlier answer, the process itself has gone back
		r.Mixed, r.changed = time.Now().Unix(), true
	}
	if answered && !r.answered {
		r.ledger.doubtResults(r.Unfinished)
		r.Unfinished, r.changed = 0, r.changed || r.Unfinished > 0
	}
	r.answered = !wentBack && (r.answered || answered)
	if (wentBack || answered) && (r.Unchecked || r.Starts != nil) {
		r.Unchecked, r.Starts, r.changed = false, nil, true
	}
	if d.Renewals == r.Doubts.Renewals || r.core.Rule().Every == 0 { // forgetLost acts for such a rule
		return answered
	}
	if wentBack && r.BackupEnds == nil {
		r.BackupEnds = map[string]uint64{uidOf(r.src): r.src.Opened()}
	}
	r.Doubts.Renewals, r.changed = d.Renewals, true
	return answered
}

// remembers reports whether earlier readings decide what becomes of the next one.
func (r *Reduction) remembers() bool {
	return r.core.Keys() > 0 || r.core.Rule().Changes && r.core.Counts().Sent > 0
}

// noteStart records where the readings of this run begin, before clients connect. After a crash they would
// look like those of the image, although no hub has answered. It reports whether the progress has changed.
func (r *Reduction) noteStart(streams []*jetstream.Stream, store *ledgerStore) (changed bool) {
	var known record
	_, _ = store.get(recordPrefix+r.Ledger, &known)                  // get logs the error
	if r.core == nil || r.Unchecked || known.Reducer.Step > r.Step { // a further record would hide a lost one
		return false
	}
	for raw := range r.heldStreams(streams) {
		uid, opened := uidOf(raw), raw.Opened()
		p, _ := r.position(uid)
		switch earlier, noted := r.Starts[uid]; {
		case noted && earlier < opened:
			r.Unchecked, changed = true, true
		case !noted && raw.State().Last == opened && (r.remembers() || p.Through < opened):
			if r.Starts == nil {
				r.Starts = map[string]uint64{}
			}
			r.Starts[uid], changed = opened, true
		}
	}
	return changed
}

// readUnchecked reads while the hub has not answered. mayWait permits [ErrAwaitsHub].
func (r *Reduction) readUnchecked(last uint64, mayWait bool) error {
	through, opened := r.Positions[0].Through, r.src.Opened()
	if through < opened {
		return r.readThrough(min(opened, last))
	}
	if through == opened && opened > 0 && r.remembers() {
		have := r.src.DurableState()
		delayed := (last - through) * (have.Bytes / max(have.Msgs, 1))
		if mayWait && time.Since(r.opened) < hubPatience && delayed < maxDelayed && !tight(r.src) {
			return ErrAwaitsHub
		}
		r.Unchecked = true
	}
	return r.readThrough(last)
}

// tight reports whether the limits of src might remove readings that wait for the hub's answer.
func tight(src Source) bool {
	st, ok := src.(*jetstream.Stream)
	return ok && st.SharedConfig().Small()
}
