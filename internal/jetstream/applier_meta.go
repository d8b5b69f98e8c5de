package jetstream

import (
	"fmt"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/imports"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/repair"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
	"petiole/storage/wal"
)

// applyMeta applies a record that creates or deletes a stream. Such records have the group ID
// storage.MetaGroup in the log. The caller holds mu.
func (a *applier) applyMeta(r *wal.Record) error {
	switch command.KindOf(r.Data) {
	case command.KindStreamCreate, command.KindStreamOf:
		var c command.StreamCreate
		if err := c.Decode(r.Data); err != nil {
			return err
		}
		return a.applyCreate(&c, r)
	case command.KindStreamDelete:
		var c command.StreamDelete
		if err := c.Decode(r.Data); err != nil {
			return err
		}
		a.applyDelete(&c, r)
		return nil
	case command.KindStreamSwap:
		var c command.StreamSwap
		if err := c.Decode(r.Data); err != nil {
			return err
		}
		return a.applySwap(&c, r)
	}
	return command.Unknown(command.KindOf(r.Data), "the meta group's")
}

func (a *applier) applyCreate(c *command.StreamCreate, r *wal.Record) error {
	group := storage.GroupID(c.Group)
	a.catalog.Used(c.Group)
	if a.catalog.Replicated(c.Group) { // nothing to create: the stream has since been converted to a replica
		return nil
	}
	if a.groups[group] != nil || a.repairs.Of(group) != nil { // recovery has already restored the stream from its directory
		return a.recreate(r)
	}
	if !a.live && a.superseded((&catalog.Record{Account: c.Account, Name: c.Name}).ID(), group, r) {
		return nil
	}
	rec := &catalog.Record{Account: c.Account, Name: c.Name, Group: c.Group, UID: c.UID[:], Created: c.Created}
	if err := rec.DecodeConfig(c.Config); err != nil {
		return err
	}
	store := a.stores.takePrepared(group)
	if store == nil {
		store = a.stores.open(group, rec.Config.Storage, true)
	}
	s, err := a.factory.newStream(rec, store)
	if repair.IsDamage(err) || a.waitsForRoom(err) {
		_ = store.Close() // keep the first error
		d := &repair.Stream{Record: rec, Cause: err, Since: time.Now(), Create: true}
		d.Hold(r.LSN)
		a.catalog.Put(rec, r.LSN)
		a.repairs.Offline.Add(d)
		a.refuseSubjects(d)
		if t, ok := a.tag(r).(*proposal.Call); ok {
			t.Done(proposal.Result{Rejected: a.streams.offlineError(rec.ID())})
		}
		if a.live {
			a.life.Go(func() { a.repairs.Repair(d) })
		}
		return nil
	}
	if err != nil {
		return fmt.Errorf("creating stream %q: %w", c.Name, err)
	}
	s.replica.Begin(r.LSN)
	a.catalog.Put(rec, r.LSN)
	if err := a.add(s, nil); err != nil || !a.live {
		return err
	}
	a.housekeeping.Wake()
	if t, ok := a.tag(r).(*proposal.Call); ok {
		t.Done(proposal.Result{Replica: s.replica})
	}
	a.watchers.changed()
	return nil
}

// superseded is called before recovery adds a stream, from a creation record or as a replica. It
// reports whether recovery already knows a later stream of the same name. A name is reused only
// after a deletion, so the stream with the higher group ID is the one that exists. If the known
// stream is the earlier one, superseded deletes it, because the record of its deletion may be lost.
func (a *applier) superseded(id accounts.StreamID, group storage.GroupID, r *wal.Record) bool {
	had := storage.GroupID(0)
	if s := a.streams.get(id); s != nil {
		had = s.replica.Group
	} else if d := a.repairs.Find(id); d != nil {
		had = d.Group()
	}
	if had > group {
		return true
	}
	if had != 0 {
		a.applyDelete(&command.StreamDelete{Group: uint64(had)}, r)
	}
	return false
}

func (a *applier) applyDelete(c *command.StreamDelete, r *wal.Record) {
	a.catalog.Used(c.Group)
	if a.catalog.Replicated(c.Group) { // ignore the deletion: the stream is replicated now, and only the cluster may remove it
		a.answers.Reject(a.tag(r), api.ErrClusterNotAvail)
		return
	}
	s := a.groups[storage.GroupID(c.Group)]
	if s != nil {
		if leaves, urgent := s.leavesMessages(); urgent {
			a.adoptErasure(r.LSN)
		} else if leaves {
			a.catalog.AdoptErasure(r.LSN, false)
		}
		a.catalog.Remove(c.Group, s.replica, r.LSN, s.replica.Holds()) // do this before a.remove, so that a concurrent Trim never drops log records that the stream still needs
		a.remove(s, s.stopDeleted)
		if a.live {
			a.housekeeping.Wake()
			a.watchers.changed()
		}
	} else if d := a.repairs.Of(storage.GroupID(c.Group)); d != nil {
		held, files := d.Holds(), a.repairs.Files(d)
		d.Delete()
		a.adoptErasure(r.LSN) // the stream's file may list deleted messages that still have to be overwritten in the log
		a.catalog.Remove(c.Group, files, r.LSN, held)
		a.repairs.Offline.Remove(d) // do this before the response is sent, because the client may then reuse the stream's name
		a.housekeeping.Wake()
	} else {
		a.catalog.Remove(c.Group, nil, r.LSN, 0)
		a.housekeeping.Wake()
	}
	a.watchers.deleted(storage.GroupID(c.Group))
	if t, ok := a.tag(r).(*proposal.Call); ok {
		t.Done(proposal.Result{})
	}
}

// adoptErasure makes the eraser overwrite a deleted stream's old records in the log. lsn is the
// record that deleted the stream.
func (a *applier) adoptErasure(lsn storage.LSN) {
	a.catalog.AdoptErasure(lsn, false)
	if a.live { // during recovery the eraser need not be woken: it looks for work when it starts
		a.factory.services.WakeEraser()
	}
}

// recreate resets a stream to its first configuration, if r is the record that created the stream
// and the stream has no checkpoint. The catalog may hold a later configuration, but replay must
// start from the first one.
func (a *applier) recreate(r *wal.Record) error {
	rec, err := createdBy(r)
	if rec == nil || err != nil {
		return err
	}
	if d := a.repairs.Of(storage.GroupID(rec.Group)); d != nil && repair.NoRoomForFile(d.Cause) {
		d.Hold(r.LSN)
	}
	s := a.groups[storage.GroupID(rec.Group)]
	if s == nil || s.replica.Memory || s.replica.Applied() >= r.LSN {
		return nil
	}
	again, err := a.factory.newStream(rec, s.replica.Store)
	if err != nil {
		return err
	}
	again.replica.Begin(r.LSN)
	return a.add(again, nil)
}

// createdBy returns the catalog record of the stream that the log record r creates, or nil if r
// creates none.
func createdBy(r *wal.Record) (*catalog.Record, error) {
	var c command.StreamCreate
	if !command.CreatesStream(r.Data) || c.Decode(r.Data) != nil {
		return nil, nil
	}
	rec := &catalog.Record{Account: c.Account, Name: c.Name, Group: c.Group, UID: c.UID[:], Created: c.Created}
	return rec, rec.DecodeConfig(c.Config)
}

// applySwap gives a hidden import or a restored stream its real name. It replaces the hidden Stream
// with a new one that uses the same store.
func (a *applier) applySwap(c *command.StreamSwap, r *wal.Record) error {
	hidden, old := a.groups[storage.GroupID(c.New)], a.groups[storage.GroupID(c.Old)]
	known, _ := a.catalog.Record(c.New)
	oldOffline := a.repairs.Of(storage.GroupID(c.Old)) != nil
	if hidden == nil || known == nil || !hidden.Hidden() || oldOffline && a.live || hidden.replica.Applied() > hidden.replica.Store.Applied() {
		a.answers.Reject(a.tag(r), imports.ErrNotSwapped)
		return nil
	}
	rec := *known
	rec.Name = rec.Config.Name
	s, err := a.factory.newStream(&rec, hidden.replica.Store)
	if err != nil { // just refuse the swap: if the store is damaged, the hidden stream's next record will find that
		a.answers.Reject(a.tag(r), imports.ErrNotSwapped)
		return nil
	}
	s.dormant.Store(hidden.dormant.Load())
	if oldOffline {
		a.applyDelete(&command.StreamDelete{Group: c.Old}, r)
	}
	if old == nil {
		a.catalog.Swap(&rec, 0, nil, r.LSN, 0)
	} else {
		a.catalog.Swap(&rec, c.Old, old.replica, r.LSN, old.replica.Holds())
	}
	a.remove(hidden, hidden.stop)
	if s.dormant.Load() { // it counts against the limits before it serves
		s.replica.Lock()
		s.replica.MeasureLocked()
		s.replica.Unlock()
	}
	err = a.add(s, nil) // add the new stream before the old one is removed, so that requests always find a stream of that name
	if old != nil {
		a.remove(old, old.stopReplaced)
		a.watchers.deleted(old.replica.Group)
	}
	if t, ok := a.tag(r).(*proposal.Call); ok {
		t.Done(proposal.Result{})
	}
	if a.live {
		a.housekeeping.Wake()
		a.watchers.changed()
	}
	return err
}
