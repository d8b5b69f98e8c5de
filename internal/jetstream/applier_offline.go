package jetstream

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/stream"
	"petiole/internal/nats/access/callout"
	"petiole/internal/nats/broker"
	"petiole/storage"
	"petiole/storage/wal"
)

// takeOffline takes a damaged stream out of service. rest holds the stream's committed records that
// were not applied. The caller holds mu and no replica's lock.
func (a *applier) takeOffline(s *Stream, cause error, rest []wal.Record) {
	rec, ok := a.catalog.Record(uint64(s.replica.Group))
	if !ok {
		return // the stream has been deleted
	}
	d := &repair.Stream{Record: rec, Cause: cause, Since: time.Now(), Served: s.replica.BetweenCheckpoints}
	d.Create = repair.NoRoomForFile(cause)
	d.Begin(s.replica.Holds(), a.journal.Applied(), rest)
	a.log.Error("a stream is out of service until its files are repaired: they are damaged or cannot be opened. Other streams are not affected",
		"stream", s.replica.ID.String(), "directory", a.dir.Stream(s.replica.Group), "err", cause)
	a.repairs.Offline.Add(d) // do this before a.remove, so that a concurrent Trim never drops log records that the stream still needs
	a.remove(s, s.stop)
	for i := range rest {
		a.postpone(d, &rest[i])
	}
	if a.live {
		a.refuseSubjects(d)
	}
	if a.live && !a.life.Closing() {
		a.watchers.changed()
		a.life.Go(func() { a.repairs.Repair(d) })
	}
}

// postpone delays the response to a committed record until its stream is online. The caller holds
// mu.
func (a *applier) postpone(d *repair.Stream, rec *wal.Record) {
	if a.answers.Postpone(rec.Tag, d.Refusal()) {
		if d.Unanswered == nil {
			d.Unanswered = map[storage.LSN]any{}
		}
		d.Unanswered[rec.LSN] = rec.Tag
	}
}

// refuseSubjects subscribes to an offline stream's subjects and responds to publishers with an
// error. The caller holds mu.
func (a *applier) refuseSubjects(d *repair.Stream) {
	if d.Refuses {
		return
	}
	d.Refuses = true
	acc := a.accounts.Get(d.ID().Account)
	intake := d.Record.Config.Intake()
	for _, subj := range intake.Subjects {
		sub, err := acc.Handle(subj, func(m *broker.Msg) {
			switch {
			case string(m.Subject) == callout.Subject: // ignore auth callout requests, which no stream stores; see [broker.Account.Rehandle]
				m.Decline()
			case subject.LeftOut(intake, m.Target()):
				m.Decline()
			case !m.Capture(d.Record.Name, true, func(m *broker.Msg) (bool, bool) { return a.isExported(d.ID(), m.Subject) }):
			default:
				if part, store := m.Join(d.Record.Name); part != nil {
					proposal.RetryLater(part, d.Refusal())
				} else if store && m.Relayed {
					a.refusals.Add(d.ID(), string(m.Subject), 1)
					m.Respond(nil, api.AppendPubErr(nil, d.Record.Name, d.Refusal()))
				}
			}
		})
		if err == nil { // no error is expected: the subjects were validated when the stream was created
			d.AtEnd(sub.Close)
		}
	}
}

// startRepairs starts repairing the streams that recovery found damaged.
func (a *applier) startRepairs() {
	a.mu.Lock() // the lock is needed because the housekeeper goroutine is already running
	list := a.repairs.Offline.All()
	for _, d := range list {
		a.refuseSubjects(d)
	}
	a.mu.Unlock()
	if len(list) > 0 {
		a.repairs.Start()
	}
}

// isOffline reports whether the stream d is still offline. If a commit is being applied, isOffline
// first waits for it to finish.
func (a *applier) isOffline(d *repair.Stream) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.repairs.Of(d.Group()) == d
}

// bringOnline replaces the offline stream d with the rebuilt stream s. It reports whether s now
// serves clients.
func (a *applier) bringOnline(d *repair.Stream, s *Stream) (bool, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	r := s.replica
	if d.Deleted() {
		return false, r.Close()
	}
	results := map[storage.LSN]stream.Result{}
	if err := r.CatchUp(d, results); err != nil {
		return false, err
	}
	a.runs.Reopen(r.Group, r.UID, r.Store.State().Last)
	if err := a.add(s, d); err != nil || !a.live {
		return false, err
	}
	for _, lsn := range slices.Sorted(maps.Keys(results)) {
		a.answers.Applied(d.Unanswered[lsn], s.acc, &proposal.Result{Result: results[lsn], Replica: r})
	}
	if len(results) > 0 {
		a.committed(r, a.journal.Applied())
		a.answers.Flush()
	}
	a.watchers.changed()
	return true, nil
}

// waitsForRoom is called when a new stream's file has failed to open with err during recovery. It
// reports whether the stream should stay offline until there is disk space. An engine opened as a
// [Replica] fails instead, because it never brings a stream back online.
func (a *applier) waitsForRoom(err error) bool {
	return !a.live && !a.o.replica && (repair.NoRoomForFile(err) || space.Transient(err))
}

// markUnopened wraps err in [repair.ErrUnopened] if err means that a file is intact but temporarily
// cannot be opened.
func (a *applier) markUnopened(err error) error {
	if a.o.replica || repair.IsDamage(err) || !space.Transient(err) {
		return err
	}
	return fmt.Errorf("%w: %w", repair.ErrUnopened, err)
}

// concernsOneStream reports whether err only takes one stream offline, instead of stopping the
// engine.
func concernsOneStream(err error) bool {
	return repair.IsDamage(err) || errors.Is(err, repair.ErrUnopened)
}
