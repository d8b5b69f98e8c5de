package jetstream

import (
	"errors"
	"time"

	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/space"
)

// housekeeper does background work on one goroutine: it saves the catalog, retries repairs and
// removes the files of deleted streams.
type housekeeper struct {
	*resources
	streams  *streamSet
	stores   *stores
	repairer *repairer
	// whileFull frees space if the disk is full. An error is fatal.
	whileFull func() error
}

// run is the housekeeper's loop, which continues until the engine closes. An error that it returns
// is fatal.
func (h *housekeeper) run() error {
	seen := time.NewTicker(clock.SaveEvery)
	defer seen.Stop()
	for {
		select {
		case <-h.life.Done():
			return nil
		case <-h.housekeeping:
		case <-seen.C:
			if err := h.clock.Save(h.meta, true); err != nil && !space.IsFull(err) {
				return err
			}
		}
		if err := h.round(); err != nil {
			return err
		}
		h.pause()
	}
}

// pausePerStream, multiplied by the number of streams, is how long the housekeeper pauses between
// two passes. It is about ten times as long as a pass spends on a stream that needs no work.
const pausePerStream = 20 * time.Microsecond

// pause waits between two passes of the housekeeper, so that one pass handles many changes. Each
// pass visits every stream, so a pass after each stream creation would take quadratic time.
func (h *housekeeper) pause() {
	n := h.streams.len()
	if n <= DefaultMaxOpenStores {
		return
	}
	over := time.After(time.Duration(n) * pausePerStream)
	woken := false
	for waiting := true; waiting; {
		select {
		case <-h.life.Done():
			return
		case <-over:
			waiting = false
		case <-h.housekeeping:
			woken = true
		}
	}
	if woken {
		h.housekeeping.Wake()
	}
}

func (h *housekeeper) round() error {
	h.space.MakeBallast()
	h.repairer.settleLater()
	h.repairer.repairFound()
	h.repairs.Retry()
	h.repairer.giveUpLost()
	if err := h.repairs.SpillBacklogs(); err != nil {
		return err
	}
	if err := errors.Join(h.stores.writes.save(writtenEvery), h.journal.SaveRules()); err != nil {
		return err
	}
	if err := h.clock.Save(h.meta, false); space.IsFull(err) {
		h.space.Lacks(err)
	} else if err != nil {
		return err
	}
	err := h.stores.removeDeleted()
	if space.IsFull(err) && h.catalog.Deleting() && h.space.Ballast() <= space.MinBallast && h.space.Provide(space.MinBallast) { // Lacks frees all but the last reserve
		err = h.stores.removeDeleted()
	}
	if space.IsFull(err) {
		h.space.Lacks(err)
	} else if err != nil {
		return err
	}
	return h.whileFull()
}
