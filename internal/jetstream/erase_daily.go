package jetstream

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/erasure"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/nats/access/accounts"
)

const (
	// firstErasure is how long after a start the daily erasure runs. What has expired during the stop is removed by then.
	firstErasure = 2 * time.Second
	// An unfinished daily erasure continues after a pause that doubles between these bounds.
	minErasurePause, maxErasurePause = time.Second, time.Minute
)

// dailyErasure overwrites the messages that streams have removed, after a start and then once a day.
// All streams go together, because they share the log. Each node looks at its own replicas, and only
// a leader acts. The stream then gets an [erasure.Progress].
type dailyErasure struct {
	streams *streamSet
	eraser  *erasure.Eraser
	wanted  func() bool // see Options.ErasesRemoved
	log     *slog.Logger
	owed    map[accounts.StreamID]*owedErasure
}

// owedErasure is the state of a stream that had removed messages when the day's erasure began.
type owedErasure struct {
	uid   [16]byte
	had   erasure.Progress  // a later one settles the matter, whichever node has earned it
	begun *erasure.Progress // what this node's request will earn
}

func (d *dailyErasure) run(ctx context.Context) {
	var next time.Time
	for pause := firstErasure; retry.Sleep(ctx, pause); {
		if !d.wanted() { // a hub may become a site
			pause = maxErasurePause
			continue
		}
		pause = min(2*pause, maxErasurePause)
		if !time.Now().Before(next) {
			next, pause = time.Now().Add(erasure.Every), minErasurePause
			d.begin()
		}
		d.advance(ctx)
		if len(d.owed) == 0 {
			pause = time.Until(next)
		}
	}
}

// begin lists the streams that have removed messages since their last records of progress.
func (d *dailyErasure) begin() {
	d.eraser.WakeForOrphans()
	d.owed = map[accounts.StreamID]*owedErasure{}
	for id, s := range d.streams.all() {
		if had, due := s.progress(); !had.Covers(due) && !catalog.Restoring(id) {
			d.owed[id] = &owedErasure{uid: s.UID(), had: had}
		}
	}
}

// advance takes the next step for each of those streams.
func (d *dailyErasure) advance(ctx context.Context) {
	for id, o := range d.owed {
		s := d.streams.get(id)
		if s == nil || s.UID() != o.uid { // deleted, or offline until a repair
			delete(d.owed, id)
			continue
		}
		had, due := s.progress()
		if had != o.had {
			delete(d.owed, id)
			continue
		}
		if !s.Leading() {
			continue
		}
		if err := o.step(ctx, s, due); err != nil && !errors.Is(err, context.Canceled) {
			d.log.Debug("removed messages are not overwritten yet", "stream", id.String(), "err", err)
		}
	}
}

// step requests the erasure, or records its end.
func (o *owedErasure) step(ctx context.Context, s *Stream, due erasure.Progress) error {
	if err := s.Erased(ctx); err != nil {
		return err
	}
	if o.begun != nil {
		return proposal.Err(s.propose((&command.ErasureDone{Progress: o.begun.Encode()}).AppendTo(nil)))
	}
	if err := s.EraseRemoved(ctx); err != nil {
		return err
	}
	o.begun = &due
	return nil
}

// progress returns the stream's latest record of progress, and the one that an erasure would earn now.
func (s *Stream) progress() (had, due erasure.Progress) {
	had, st := s.replica.Progress()
	return had, erasure.ProgressFor(&st)
}

// GoneBefore returns the time before which none of the stream's messages is left in the files of any
// replica. It is zero if that is unknown.
func (s *Stream) GoneBefore() time.Time {
	had, st := s.replica.Progress()
	_, _, pending := s.env.catalog.Erasure()
	if had == (erasure.Progress{}) && pending != nil { // the log may have the messages of a deleted namesake
		return time.Time{}
	}
	return had.GoneBefore(&st, s.env.started, time.Now())
}

// Quarantined returns a directory with damaged files that may contain the stream's messages, or "".
// Nothing overwrites those.
func (s *Stream) Quarantined() string { return s.env.dir.Quarantined(s.replica.Group) }

// leavesMessages reports whether the logs must be overwritten after the stream's deletion, and
// whether that must not wait for the daily erasure.
func (s *Stream) leavesMessages() (leaves, urgent bool) {
	if s.replica.Erasing() {
		return true, true
	}
	wanted := s.env.o.ErasesRemoved
	if wanted == nil || s.replica.Memory || s.State().Last == 0 || !wanted() {
		return false, false
	}
	return true, len(s.Holds()) > 0 || s.replica.Config().IsCapture() // the next report no longer covers the stream
}
