package transfer

import (
	"cmp"
	"context"
	"errors"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/export"
)

// openLedgers gives each exporter its ledger.
func (s *Sender) openLedgers() {
	specs := make([]export.Spec, len(s.exports))
	for i, x := range s.exports {
		c := &x.conf
		specs[i] = export.Spec{Account: c.Account, Stream: c.Stream, Subjects: c.Subjects, To: c.To, RawTo: c.RawTo, Unreduced: c.Unreduced}
	}
	s.ledgers = export.OpenLedgers(s.opts.Sources, s.opts.States, specs, s.log)
	for i, x := range s.exports {
		x.ledger = s.ledgers.Rows()[i]
	}
}

// followLedger tells the ledger which stream the exporter has loaded, and audits the time before.
func (x *exporter) followLedger(src export.Source) error {
	x.mu.Lock()
	through := x.through
	x.mu.Unlock()
	x.ledger.Follow(src, x.stream(), through)
	return x.auditStart(src)
}

// Ledgers returns the number of exports, including those that were removed from the configuration
// but are still reported.
func (s *Sender) Ledgers() int { return len(s.ledgers.Rows()) }

// UpdateLedgers compares the ledgers with the streams, and stores those that have changed.
func (s *Sender) UpdateLedgers(now time.Time) {
	s.ledgers.Update(now)
	s.auditRunning()
	s.auditClock()
	s.saveLedgers(now)
}

// countStreams makes the ledgers follow a new stream at once, until ctx ends. Its exporter may still
// be busy with an older stream when the new one is deleted again.
func (s *Sender) countStreams(ctx context.Context) {
	for ctx.Err() == nil {
		changed := s.streamsChanged()
		s.ledgers.Update(time.Now())
		select {
		case <-ctx.Done():
		case <-changed:
		}
	}
}

// countDeletion makes a stream's ledgers durable before its deletion, and again after it.
func (s *Sender) countDeletion(uid [16]byte) (done func()) {
	save := func(deleting bool) {
		s.ledgers.SetDeleting(uid, deleting, time.Now())
		s.saveLedgers(time.Now())
	}
	save(true)
	return func() { save(false) }
}

// CloseLedgers is [export.Ledgers.Close].
func (s *Sender) CloseLedgers() error { return s.ledgers.Close() }

// Reported is [export.Ledgers.Reported].
func (s *Sender) Reported(now time.Time) { s.ledgers.Reported(now) }

// SetHubDamage is [export.Ledgers.SetHubDamage].
func (s *Sender) SetHubDamage(exports map[string]uint64, now time.Time) {
	s.ledgers.SetHubDamage(exports, now)
}

// saveLedgers stores the ledgers that have changed. Exports go on if that fails, because the next
// attempt catches up.
func (s *Sender) saveLedgers(now time.Time) {
	err := errors.Join(s.audits.save(now), s.ledgers.Save(now))
	if failedBefore := s.unsaved.Swap(err != nil); err != nil && !failedBefore {
		s.log.Warn("the counts of the exports are not saved; a restart would forget recent refusals", "err", err)
	}
}

// Status describes the configured exports, and then those that were removed from the configuration
// but are still reported.
func (s *Sender) Status(now time.Time) []ExportStatus {
	s.ledgers.Update(now)
	rows := s.ledgers.Rows()
	list := make([]ExportStatus, len(rows))
	for i, row := range rows {
		v := row.View()
		if i < len(s.exports) {
			list[i] = s.exports[i].status(now, v.Through)
		} else {
			list[i] = retired(&v, now)
		}
		list[i].setLedger(&v, now)
	}
	s.audits.addTo(list)
	return list
}

// retired describes an export that is no longer configured.
func retired(v *export.View, now time.Time) ExportStatus {
	st := ExportStatus{Account: v.Account, Stream: cmp.Or(v.Stream, v.LastStream), Subjects: v.Subjects, To: v.To, Retired: true}
	if v.Counts.Waiting > 0 {
		st.Failing, st.LastErrorTime = true, now
		st.LastError = "no export takes the messages in stream " + accounts.Label(st.Account, st.Stream) + ": export their subjects again in that account, or delete the stream"
	} else if v.Counts.Readings.Open > 0 {
		st.Failing, st.LastErrorTime = true, now
		st.LastError = "the open windows of a removed rule could not be closed: free some space and restart the edge, or set the rule again"
	}
	return st
}

// setLedger sets s.Ledger, and the summary fields that predate it.
func (s *ExportStatus) setLedger(v *export.View, now time.Time) {
	s.Ledger, s.view = v.Counts, v
	s.LastMessage, s.Began = v.LastMessage, v.Began
	s.LagMsgs, s.DroppedMsgs = v.Counts.Waiting, v.Counts.Lost[fleet.Dropped].Msgs+v.Counts.Lost[fleet.Deleted].Msgs
	if s.LagMsgs == 0 {
		s.Paused = ""
	}
	var latest fleet.Error                         // an acknowledged loss must not hide a later one
	uncounted := func(at time.Time, loss string) { // no count draws attention to such a loss
		if now.Sub(at).Abs() < 24*time.Hour && at.After(latest.Time) {
			latest = fleet.Error{Time: at, Text: loss}
		}
	}
	if d := v.Windows; d.Unknown && d.Msgs == 0 {
		uncounted(d.Last, "the rule's state was damaged, so readings may be in no result; the rule goes on: check the edge's disk")
	}
	uncounted(v.Mixed, "an old copy of the store was put back and took readings before the hub answered, so summaries with the same ID may each lack some, or the hub a change; the rule goes on: check the results, and use `storage restore` next time")
	uncounted(v.Repeated, "the edge was restored from a backup with another `to`, so the backup's results may be in both streams; the export goes on: look for duplicates, and for equal summary IDs")
	switch {
	case v.Counts.Lost[fleet.Deleted].Recent(now):
	case v.InMemory:
		uncounted(v.Vanished, "a crash has emptied the export's memory stream, so its last messages may be lost uncounted; the export goes on: use file storage")
	default:
		uncounted(v.Vanished, "the export's stream was deleted just before a crash, so its last messages may be lost uncounted; the export goes on: find out who deleted it")
	}
	if !s.Failing && latest.Text != "" {
		s.Displaced = &fleet.Error{Time: s.LastErrorTime, Text: s.LastError}
		s.Failing, s.LastErrorTime, s.LastError = true, latest.Time, latest.Text
	}
	var oldest time.Time
	s.LagBytes, oldest = v.Backlog()
	if !oldest.IsZero() {
		s.LagAge = max(0, now.Sub(oldest))
	}
}

// Settled reports whether an export that was removed from the configuration has nothing left to
// report.
func (s *ExportStatus) Settled(now time.Time) bool {
	return s.Retired && s.Ledger.Waiting == 0 && s.Ledger.Readings.Open == 0 && !s.Ledger.Recent(now) && (s.view == nil || !s.view.Unreported)
}
