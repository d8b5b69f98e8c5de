package jetstream

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/service"
	"petiole/storage"
	"petiole/storage/msgstore"
)

// errRetired is the error of a replica's files after a snapshot has replaced them or the replica
// was removed.
var errRetired = errors.New("the replica has been replaced or removed")

// open restores the replica's state from its directory. If create is set, it creates the directory.
// If that fails, the err method of the returned generation reports why.
func (r *Replicated) open(rec *catalog.Record, create bool) *generation {
	g := &generation{record: rec, time: clock.Follower{Node: r.env.clock}}
	if rec.Salvaged {
		r.fail(g, fmt.Errorf("%w: its file was damaged together with meta.db", storage.ErrCorrupt))
		return g
	}
	o := r.env.stores.replicaOptions(storage.GroupID(rec.Group), create, true)
	o.Draft, o.Damaged = create, func(_ *filestore.Store, _ uint64, err error) { r.fail(g, err) }
	o.Unopened = func(err error) { r.suspend(g, err) }
	store, env := filestore.New(o), r.env.factory.replicas
	env.Strict, env.Skew = true, func() time.Duration { return r.member.clock.Load().Skew() }
	s, err := r.env.factory.openStream(&env, rec, store)
	if err != nil {
		_ = store.Close() // keep the first error
		r.fail(g, err)
		return g
	}
	s.member, g.stream = &r.member, s
	g.index.Store(uint64(store.Applied()))
	g.time.Observe(lastReading(s.replica).Aged)
	return g
}

// files returns the handle through which the catalog later deletes this generation's files. It
// returns nil if the files never opened; the directory is then removed by its path.
func (g *generation) files() catalog.Files {
	if g.stream == nil {
		return nil
	}
	return g.stream.replica
}

// activate makes the replica use the files of the generation g from now on. The catalog must
// already contain g.record.
func (r *Replicated) activate(g *generation) {
	if !r.enter(g) {
		r.logDamage(g)
		r.retire(g)
		return
	}
	r.env.watchers.changed()
}

func (r *Replicated) enter(g *generation) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.current.Store(g)
	r.env.streams.reserve(r.id, true)
	if g.err() != nil {
		return false
	}
	s := g.stream
	s.replica.Lock()
	defer s.replica.Unlock()
	s.replica.MeasureLocked()
	s.replica.Consumers.List()
	r.env.streams.add(s)
	if s.replica.ErasuresLocked().Len() > 0 {
		s.env.services.WakeEraser()
	}
	return true
}

// retire takes the replica's files in g out of service and closes them. It is idempotent.
func (r *Replicated) retire(g *generation) {
	g.damage.CompareAndSwap(nil, &errRetired)
	s := g.stream
	if s == nil {
		return
	}
	r.mu.Lock()
	if r.env.streams.get(r.id) == s {
		r.env.streams.remove(s)
	}
	r.mu.Unlock()
	s.Follow()
	s.stop()
	s.replica.Retire()
	_ = s.replica.BetweenCheckpoints(storage.Store.Close) // the error does not matter: closing writes nothing
	r.env.watchers.changed()
}

// PrepareRemoval must be called before the replica's Raft log is removed, with that log's unapplied
// commands. If deleted messages still have to be overwritten on disk, PrepareRemoval makes sure
// that this still happens after the replica is gone.
func (r *Replicated) PrepareRemoval(unapplied [][]byte) {
	if slices.ContainsFunc(unapplied, command.Erases) {
		r.erasing.Store(true)
	}
	if adopted, _ := r.adoptErasure(); adopted {
		_ = r.env.saveCatalog() // the error can be ignored: Remove saves the catalog again
	}
}

// adoptErasure reports whether the replica has deleted messages that still have to be overwritten
// on disk. If so, the catalog tracks that work from now on. urgent is as in [Stream.leavesMessages].
func (r *Replicated) adoptErasure() (adopted, urgent bool) {
	adopted, urgent = true, true
	if s := r.current.Load().stream; s != nil && !r.erasing.Load() {
		adopted, urgent = s.leavesMessages()
	}
	if adopted {
		r.env.catalog.AdoptErasure(r.env.journal.Applied(), true)
	}
	return adopted, urgent
}

// Remove durably removes the replica and its files. The Raft log must have stopped calling the
// replica. If Remove returns an error, the engine finishes the removal later.
func (r *Replicated) Remove() error {
	defer r.env.names.lock(r.id)()
	if !r.member.removed.Swap(true) {
		g := r.current.Load()
		r.end((*service.Service).RemoveLocked)
		r.retire(g)
		if _, urgent := r.adoptErasure(); urgent {
			r.env.factory.services.WakeEraser()
		}
		r.env.catalog.Remove(g.record.Group, g.files(), 0, 0)
		r.env.forget(r.id)
		r.env.watchers.deleted(r.member.key)
	}
	return r.env.saveCatalog()
}

// Salvage repairs a damaged replica from its own files and from donors, and announces the lost
// messages. The result differs from other replicas, so the replica must first leave its Raft group.
// Salvage does not change a healthy replica.
func (r *Replicated) Salvage(donors ...msgstore.Donor) error {
	if err := r.outdated.Load(); err != nil {
		return *err
	}
	defer r.env.names.lock(r.id)()
	old := r.current.Load()
	if old.err() == nil {
		return nil
	}
	known, ok := r.env.catalog.Record(old.record.Group)
	if !ok {
		return errRetired
	}
	r.retire(old)
	// Durably mark the replica as salvaged first, so that a crash cannot bring it back into its
	// Raft group half repaired.
	marked, rec := *known, *known
	marked.Salvaged, rec.Salvaged = true, false
	r.env.catalog.Put(&marked, 0)
	if err := r.env.saveCatalog(); err != nil {
		return err
	}
	floor, _ := msgstore.ReadHighWaterMark(r.env.dir.Stream(storage.GroupID(rec.Group))) // the files' last checkpoint; zero if that record is unreadable
	d := &repair.Stream{Record: &rec, Cause: old.err(), Since: time.Now(), Donors: donors}
	if err := r.env.repairs.SalvageReplica(d, func(d *repair.Stream) error { return r.env.rebuild(d, floor.Applied) }); err != nil {
		return fmt.Errorf("salvaging stream %q: %w", r.id, err)
	}
	for i := range d.Reports {
		r.salvageLoss.Add(d.Reports[i].LostMsgs())
	}
	r.env.catalog.Put(&rec, 0)
	g := r.open(&rec, false)
	r.activate(g)
	return errors.Join(g.err(), r.env.saveCatalog())
}

// SalvageLoss returns how many messages all calls of Salvage have given up.
func (r *Replicated) SalvageLoss() uint64 { return r.salvageLoss.Load() }

// Donate answers another replica's [msgstore.Donor]. It also works while this replica is damaged.
func (r *Replicated) Donate(span storage.Span) []storage.Message {
	base := &snapshotBase{r: r, g: r.current.Load()}
	defer base.close()
	return msgstore.Donate(base, span)
}

// rebuild makes a replica's salvaged files consistent, so that they open without any report of
// damage. The argument floor is the Raft index of the files' last checkpoint. Message sequences
// that were in use at that checkpoint are not reused.
func (env *replicatedEnv) rebuild(d *repair.Stream, floor storage.LSN) (err error) {
	o := env.stores.replicaOptions(d.Group(), d.Create, false)
	o.Accept, o.Damaged = d.Accept, func(*filestore.Store, uint64, error) {}
	store := filestore.New(o)
	defer func() { err = errors.Join(err, store.Close()) }()
	r, err := replica.Open(&env.factory.replicas, d.Record, store, func(int, int64) {})
	if err != nil {
		return err
	}
	if err := r.Rebuild(d, env.journal); err != nil { // d has no log records to catch up on, so this does not read the log
		return err
	}
	if err := r.CatchUp(d, nil); err != nil {
		return err
	}
	r.Begin(floor)
	r.SetIdentity(&catalog.ReplicaIdentity{UID: d.Record.UID, Created: d.Record.Created})
	return r.Checkpoint()
}
