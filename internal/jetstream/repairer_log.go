package jetstream

import (
	"errors"
	"fmt"
	"slices"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/wal"
)

// settleLost writes a Skip record for each stream that may have lost log records. The record
// permanently decides which sequences the stream skips, so that they are not reused. settleLost
// runs before the engine serves clients. If the log is full, settleLater retries.
func (rp *repairer) settleLost() error {
	proposed := false
	rp.logUnsettled()
	for _, s := range rp.streams.all() {
		rec := s.replica.Settlement()
		if rec == nil {
			continue
		}
		err := rp.order.ProposeUrgent(s.replica.Group, nil, rec)
		if space.IsFull(err) {
			rp.log.Error("a stream takes no messages until the log has room to record its loss; free disk space", "stream", s.replica.ID.String(), "err", err)
			rp.space.Unsettled.Store(true)
			rp.space.Try()
			continue
		}
		if err != nil {
			return fmt.Errorf("settling lost records: stream %q: %w", s.Name(), err)
		}
		proposed = true
	}
	if !proposed {
		return nil
	}
	return rp.order.Commit() // also waits until the records are applied
}

// maxNames limits how many stream names one line of the server's log output lists.
const maxNames = 100

// logUnsettled writes the names of the streams that may have lost records to the server's log
// output.
func (rp *repairer) logUnsettled() {
	var names []string
	for id, s := range rp.streams.all() {
		if s.replica.Unsettled() {
			names = append(names, id.String())
		}
	}
	if len(names) == 0 {
		return
	}
	slices.Sort(names)
	rp.log.Error("the log has lost records that may have belonged to these streams. Messages and consumers may be missing, removed messages may be back, "+
		"and acknowledged ones may be delivered again",
		"count", len(names), "streams", names[:min(len(names), maxNames)])
}

// settleLater retries the Skip records for which the log had no space.
func (rp *repairer) settleLater() {
	if !rp.space.Unsettled.Swap(false) {
		return
	}
	for _, s := range rp.streams.all() {
		rec := s.replica.Settlement()
		if rec == nil {
			continue
		}
		if _, err := s.propose(rec); err != nil && !errors.Is(err, ErrClosed) && !errors.Is(err, storage.ErrFailed) {
			rp.space.Unsettled.Store(true)
			rp.space.Try()
		}
	}
}

// settleOffline writes the Skip record that keeps a rebuilt stream from reusing the sequences of
// lost log records. The stream is still offline, so it applies the record later, when it catches up
// with the log.
func (rp *repairer) settleOffline(s *Stream) error {
	rec := s.replica.Settlement()
	if rec == nil {
		return nil
	}
	_, err := proposal.Wait(rp.order, rp.life, s.replica.Group, rec) // the result is a rejection, because the stream is offline; the record is still applied when the stream catches up
	if errors.Is(err, api.ErrInsufficientResources) {
		return fmt.Errorf("settling lost records: %w: %w", wal.ErrNoSpace, err)
	}
	return err
}
