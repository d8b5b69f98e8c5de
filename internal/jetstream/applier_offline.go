package jetstream

import (
	"time"

	"petiole/internal/broker"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/repair"
	"petiole/storage/wal"
)

// takeOffline takes a damaged stream out of service. rest are its committed records that were not
// applied. The caller holds mu and no replica's lock.
func (a *applier) takeOffline(s *Stream, cause error, rest []wal.Record) {
	rec, ok := a.book.Record(uint64(s.replica.Group))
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
		a.answers.Reject(a.order.Tag(&rest[i]), a.streams.offlineError(s.replica.ID))
	}
	if a.live {
		a.refuseSubjects(d)
	}
	if a.live && !a.life.Closing() {
		a.watchers.changed()
		a.life.Go(func() { a.repairs.Repair(d) })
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
			if m.Origin != broker.FromServer {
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
	if err := r.CatchUp(d); err != nil {
		return false, err
	}
	a.runs.Reopen(r.Group, r.UID, r.Store.State().Last)
	if err := a.add(s, d); err != nil || !a.live {
		return false, err
	}
	a.watchers.changed()
	return true, nil
}

// waitsForRoom reports whether a start leaves a new stream offline after its file failed to open
// with err. A Replica fails instead, because it never brings a stream back.
func (a *applier) waitsForRoom(err error) bool {
	return !a.live && !a.o.replica && repair.NoRoomForFile(err)
}
