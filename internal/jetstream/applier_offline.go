package jetstream

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"petiole/internal/broker"
	"petiole/internal/callout"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/stream"
	"petiole/storage"
	"petiole/storage/wal"
)

// takeOffline takes a damaged stream out of service. rest are its committed records that were not
// applied. The caller holds mu and no replica's lock.
func (a *applier) takeOffline(s *Stream, cause error, rest []wal.Record) {
	rec, ok := a.catalog.Record(uint64(s.replica.Group))
	if !ok {
		return // deleted
	}
	d := &repair.Stream{Record: rec, Cause: cause, Since: time.Now(), Served: s.replica.BetweenCheckpoints}
	d.Create = repair.NoRoomForFile(cause)
	d.Begin(s.replica.Holds(), a.journal.Applied(), rest)
	a.log.Error("a stream is out of service until its files are repaired: they are damaged or cannot be opened. Other streams go on",
		"stream", s.replica.ID.String(), "directory", a.dir.Stream(s.replica.Group), "err", cause)
	a.repairs.Offline.Add(d) // before remove, so that Trim always sees its hold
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

// postpone holds back the answer to a committed record until its stream is online. The caller holds mu.
func (a *applier) postpone(d *repair.Stream, rec *wal.Record) {
	if tag := a.order.Tag(rec); a.answers.Postpone(tag, d.Refusal()) {
		if d.Unanswered == nil {
			d.Unanswered = map[storage.LSN]any{}
		}
		d.Unanswered[rec.LSN] = tag
	}
}

// refuseSubjects answers the publishers of an offline stream with an error. The caller holds mu.
func (a *applier) refuseSubjects(d *repair.Stream) {
	if d.Refuses {
		return
	}
	d.Refuses = true
	acc := a.accounts.Get(d.ID().Account)
	for _, subj := range d.Record.Config.Subjects {
		sub, err := acc.Handle(subj, func(m *broker.Msg) {
			switch {
			case string(m.Subject) == callout.Subject: // no stream takes it, see [broker.Account.Rehandle]
				m.Decline()
			case m.Relayed:
				a.refusals.Add(d.ID(), string(m.Subject), 1)
				m.Respond(nil, api.AppendPubErr(nil, d.Record.Name, d.Refusal()))
			}
		})
		if err == nil { // validated at creation
			d.AtEnd(sub.Close)
		}
	}
}

// startRepairs starts repairing the streams that recovery found damaged.
func (a *applier) startRepairs() {
	a.mu.Lock() // the housekeeper already runs
	list := a.repairs.Offline.All()
	for _, d := range list {
		a.refuseSubjects(d)
	}
	a.mu.Unlock()
	if len(list) > 0 {
		a.repairs.Start()
	}
}

// isOffline reports, between two commits, whether d is still offline.
func (a *applier) isOffline(d *repair.Stream) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.repairs.Of(d.Group()) == d
}

// bringOnline replaces an offline stream with its rebuilt one. It reports whether that now serves.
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

// waitsForRoom reports whether a start leaves a new stream offline after its file failed to open
// with err. A Replica fails instead, because it never brings a stream back.
func (a *applier) waitsForRoom(err error) bool {
	return !a.live && !a.o.replica && (repair.NoRoomForFile(err) || space.Transient(err))
}

// markUnopened wraps [repair.ErrUnopened] around the error of an intact file that does not open for now.
func (a *applier) markUnopened(err error) error {
	if a.o.replica || repair.IsDamage(err) || !space.Transient(err) {
		return err
	}
	return fmt.Errorf("%w: %w", repair.ErrUnopened, err)
}

// concernsOneStream reports whether err takes its stream offline, and not the engine down.
func concernsOneStream(err error) bool {
	return repair.IsDamage(err) || errors.Is(err, repair.ErrUnopened)
}
