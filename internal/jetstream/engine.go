// Package jetstream is the JetStream engine. It opens a store directory, recovers its streams and
// consumers, takes published messages through the write-ahead log, and answers $JS.API.>.
//
//	publisher ──► service ──► ordering.Log ──► applier ──► replica
//	   ▲        (read loop)   (fdatasync)         │
//	   └──────────────── PubAck ◄─────────────────┘
//
// README.md lists the components. Locks are taken in this order: admin.placing, admin.mu,
// Stream.consumersMu, applier.mu, a replica's lock. Only the first three are held while waiting for the log.
package jetstream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/erasure"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/journal"
	"petiole/internal/jetstream/layout"
	"petiole/internal/jetstream/lifecycle"
	"petiole/internal/jetstream/origin"
	"petiole/internal/jetstream/proposal"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/replica"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/service"
	"petiole/internal/jetstream/space"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/storage/vfs"
	"petiole/storage/wal"
)

var (
	// ErrClosed means that the engine has been closed.
	ErrClosed = lifecycle.ErrClosed
	// ErrUnknown means that a command may or may not take effect.
	ErrUnknown = proposal.ErrUnknown
)

// Engine serves the streams of one store directory. It wires the components, starts and stops them,
// and is their interface to other packages. No component refers to it.
type Engine struct {
	*resources
	lock            io.Closer        // the lock on the store directory
	async, interest *lifecycle.Queue // queues of background work: tasks in async may wait for the log, and those in interest only take streams' locks

	// The components, in the order of README.md's table.
	stores      *stores
	factory     *streamEnv
	streams     *streamSet
	replicated  *replicatedEnv
	applier     *applier
	repairer    *repairer
	maintenance *maintenance
	eraser      *erasure.Eraser
	housekeeper *housekeeper
	evictor     *evictor
	admin       *admin
	reclaimer   *reclaimer
	placer      *placer
	frontend    *frontend
}

// Open opens the store directory, recovers it and begins to serve.
func Open(o Options) (*Engine, error) {
	return open(o, func(e *Engine) error {
		if err := e.repairer.settleLost(); err != nil {
			return err
		}
		if err := e.openRuns(e.lastSequences()); err != nil {
			return err
		}
		if err := e.openRestores(e.lastSequences()); err != nil {
			return err
		}
		return e.start()
	})
}

// open opens and recovers the store directory, then calls begin.
func open(o Options, begin func(*Engine) error) (_ *Engine, err error) {
	if o.Account == nil || o.Dir == "" {
		return nil, errors.New("opening JetStream: Account and Dir are required")
	}
	e := newEngine(o)
	o = e.o
	defer func() {
		if err != nil {
			err = fmt.Errorf("opening JetStream store %s: %w", o.Dir, err)
			_ = e.release() // the first error is the one to report
		}
	}()
	if err := o.FS.MkdirAll(o.Dir); err != nil {
		return nil, err
	}
	if e.lock, err = o.FS.Lock(filepath.Join(o.Dir, "LOCK")); err != nil {
		if errors.Is(err, vfs.ErrLocked) {
			err = fmt.Errorf("%w; stop that process or choose another store_dir: %w", storage.ErrLocked, err)
		}
		return nil, err
	}
	if err := e.recover(); err != nil {
		return nil, err
	}
	if err := begin(e); err != nil {
		return nil, err
	}
	return e, nil
}

// newEngine wires an engine. It opens and starts nothing.
func newEngine(o Options) *Engine {
	o = o.withDefaults()
	res := &resources{
		o: o, log: o.Log, started: time.Now(), dir: layout.Dir{FS: o.FS, Root: o.Dir},
		life: lifecycle.New(o.OnFail), housekeeping: lifecycle.NewSignal(), trimming: lifecycle.NewSignal(),
		accounts: tenant.NewRegistry(o.Account, o.Log), catalog: catalog.New(), watchers: newWatchers(),
	}
	res.retainedState.warnings.Interval = 10 * time.Second
	res.expected = newExpectations(res.accounts)
	res.catalog.OnRecord = res.expected.onRecord
	res.feeds.Consumer, res.feeds.Serving = new(origin.Consumers), make(chan struct{})
	res.compressExports.Store(o.CompressExports)
	res.accounts.Quota.Settings = o.Server
	res.accounts.Quota.Set(o.MaxMemory, o.MaxStore)
	res.accounts.SetAll(o.Accounts)
	res.clock = clock.New(o.Now, o.Log, res.housekeeping.Wake)
	res.files = filestore.NewBudget(o.openFileLimit, max(o.MaxOpenStores/2, 2))
	writes := &writeCounter{resources: res}
	e := &Engine{resources: res, async: lifecycle.NewQueue(), interest: lifecycle.NewQueue(), repairer: &repairer{}}
	res.space = space.New(space.Options{
		FS: o.FS, Dir: o.Dir, Log: o.Log, Capacity: o.capacity, Shrinkable: e.hasLargeFile,
		Stored: func() bool {
			_, used := res.accounts.Quota.Bounds(false)
			return used >= space.FirstBallast || writes.messages.Load() >= space.FirstBallast
		},
		Used: func() int64 {
			_, used := res.accounts.Quota.Bounds(false)
			return used
		},
		WakeHousekeeper: func() { res.housekeeping.Wake(); res.files.Wake() },
		Retry:           func() { res.checkpointer.Wake(); res.housekeeping.Wake() },
		Closing:         res.life.Closing, Fail: res.life.Fail,
	})
	res.journal = journal.New(o.Log, res.space, o.WALBudget, res.life.Closing)

	res.repairs = repair.New(repair.Options{
		Dir: res.dir, Log: o.Log, Space: res.space, Streams: e.repairer, Records: res.journal, Long: o.longRepair, Salvage: o.salvage,
		Ending: res.life.Context(), Stopping: res.life.Stopping, Spawn: res.life.Go, Fail: res.life.Fail,
		WakeHousekeeper: res.housekeeping.Wake, Checkpoint: func() { res.checkpointer.Wake() },
	})
	e.stores = newStores(res, writes)
	e.streams = newStreamSet(&res.repairs.Offline)
	e.admin = &admin{resources: res, streams: e.streams, stores: e.stores}
	e.factory = &streamEnv{resources: res, admin: e.admin}
	e.applier = &applier{resources: res, streams: e.streams, stores: e.stores, factory: e.factory, groups: map[storage.GroupID]*Stream{}}
	e.replicated = &replicatedEnv{resources: res, streams: e.streams, stores: e.stores, factory: e.factory, byID: map[accounts.StreamID]*Replicated{}}
	e.placer = &placer{replicatedEnv: e.replicated, applier: e.applier, admin: e.admin}
	*e.repairer = repairer{resources: res, streams: e.streams, stores: e.stores, factory: e.factory, applier: e.applier}
	e.maintenance = &maintenance{resources: res, streams: e.streams, stores: e.stores, repairer: e.repairer}
	res.checkpointer = e.maintenance.newCheckpointer()
	e.stores.beforeInstall = e.maintenance.checkpointDraft
	e.housekeeper = &housekeeper{resources: res, streams: e.streams, stores: e.stores, repairer: e.repairer}
	e.evictor = &evictor{resources: res, streams: e.streams, stores: e.stores, repairer: e.repairer}
	e.reclaimer = newReclaimer(e.maintenance, e.admin)
	e.admin.withRoom = e.reclaimer.withRoom
	e.housekeeper.whileFull = e.reclaimer.compactWhileFull
	e.frontend = &frontend{resources: res, streams: e.streams, admin: e.admin, answers: requests.NewResponseLimiter(), apiSlots: make(chan struct{}, maxInflight)}
	return e
}

// recover opens the store's files, wires the parts that need them, and restores the streams.
func (e *Engine) recover() error {
	r := &recovery{
		resources: e.resources, streams: e.streams, stores: e.stores, factory: e.factory, applier: e.applier,
		evictor: e.evictor, replicated: e.replicated, orphans: map[storage.GroupID]storage.LSN{},
	}
	if err := r.open(); err != nil {
		return err
	}
	e.eraser = e.maintenance.newEraser(e.replicated.erasables, func() erasure.ReplicaLog { return e.admin.cluster() })
	e.importer, e.frontend.stager = e.newImporter(), e.newStager()
	e.factory.replicas = replica.Env{
		Log: e.log, Dir: e.dir, Meta: e.meta, Damage: &e.repairs.Counters, Catalog: e.catalog, CatalogChanged: e.housekeeping.Wake, Trim: e.trimming.Wake,
		Refusals: &e.refusals, SyncLog: e.order.Sync, Rules: e.journal.Rules, LatestRules: e.journal.LatestRules, Skew: e.clock.Skew,
		MaxPayload: e.o.MaxPayload, SweepSlice: e.o.SweepSlice, Capacity: e.o.capacity, Strict: e.o.replica,
		LongAcks: e.o.LongAcks, Domain: e.o.Server.Domain,
	}
	e.factory.services = service.Env{
		Log: e.log, Life: e.life, Order: e.order, Clock: e.clock, Meta: e.meta, Space: e.space, Quota: e.accounts.Quota,
		Checkpointer: e.checkpointer, Async: e.async, Interest: e.interest, WakeEraser: e.eraser.Wake,
		StreamsChanged: e.watchers.changed, SweepSlice: e.o.SweepSlice, Batches: new(service.Batches), Acks: new(service.Gate),
		Reclaimer: e.reclaimer, Inherits: e.admin.inherits, Exports: e.admin.isExported, Feeds: &e.feeds, Mirrors: &e.mirrors, MQTT: &e.mqtt,
		Linger: &e.linger, Limit: e.o.Limit, RestoredSteps: e.restoredSteps, Withholds: e.o.Withholds, BeforeCopy: e.o.BeforeCopy, ImportRoom: e.importer.Room,
		Missed: e.o.Missed, Unflushed: &e.unflushed,
	}
	return r.run()
}

// lastSequences returns the last sequence of each local stream. It must be called before any stream
// stores a new message.
func (e *Engine) lastSequences() map[storage.GroupID]uint64 {
	e.applier.mu.Lock()
	defer e.applier.mu.Unlock()
	last := map[storage.GroupID]uint64{}
	for g, s := range e.applier.groups {
		last[g] = s.replica.Store.State().Last
	}
	return last
}

// openRuns opens the export history. For each stream it records the sequence in opened as the highest
// that this server can have exported before this start.
func (e *Engine) openRuns(opened map[storage.GroupID]uint64) error {
	err := e.runs.Open(opened, func(g storage.GroupID) bool { return e.repairs.Of(g) != nil }, func(bucket string, kvs ...metadb.KV) error {
		return e.space.With(func() error { return e.meta.Put(bucket, kvs...) })
	})
	if errors.Is(err, storage.ErrCorrupt) || space.IsFull(err) {
		// Continue although the meta database is damaged or the disk is full. The export history is
		// saved again when an export next records its progress. On a full disk, no message can be
		// published until then.
		e.log.Error("the export history cannot be saved", "err", err)
		return nil
	}
	if err != nil {
		return fmt.Errorf("saving the export history: %w", err)
	}
	return nil
}

// start starts the background work, begins to serve the local streams and subscribes to API
// requests.
func (e *Engine) start() error {
	var latest clock.Reading
	for _, s := range e.streams.all() {
		if aged, wall := s.replica.Machine.LastClock(); aged > latest.Aged && !s.Replicated() {
			latest = clock.Reading{Aged: aged, Wall: wall}
		}
	}
	e.clock.Start(e.meta, latest)
	e.refusals.Take() // discard the refused publishes counted during replay: they were already counted before the restart
	e.applier.live = true
	e.space.Serving.Store(true)
	e.stores.writes.counting.Store(true)
	e.life.Run(e.checkpointer.Run)
	e.checkpointer.Wake() // replay may have filled the memtables beyond their budget
	e.life.Run(e.housekeeper.run)
	e.life.Run(e.evictor.run)
	e.files.Enforce(e.life.Done())
	e.life.Run(e.maintenance.compact)
	e.life.Run(func() error { return e.eraser.Run(e.life.Context()) })
	e.life.Go(e.reclaimer.keepReserves)
	e.life.Go(e.async.Run)
	e.life.Go(e.interest.Run)
	for _, s := range e.streams.all() {
		if err := s.Lead(); err != nil {
			return err
		}
		if e.justRestored(s) {
			s.detachCopies()
		}
	}
	e.applier.startRepairs()
	e.frontend.stager.removeUnfinished()
	if e.o.ErasesRemoved != nil {
		daily := &dailyErasure{streams: e.streams, eraser: e.eraser, wanted: e.o.ErasesRemoved, log: e.log}
		e.life.Go(func() { daily.run(e.life.Context()) })
	}
	e.accounts.Serve(e.frontend.subscribe)
	close(e.feeds.Serving)
	return nil
}

// AwaitDescriptor waits until the streams' open files leave a file descriptor free for one more
// client connection. See Options.SpareFiles.
func (e *Engine) AwaitDescriptor() { e.files.Reserve()() }

// Leave ends the waiting pull requests because the server is about to stop. Call it while the
// clients are still connected.
func (e *Engine) Leave() {
	for _, s := range e.Streams() {
		if svc := s.serving(); svc != nil {
			svc.Delivery.Leave()
		}
	}
}

// StopAcknowledging makes all streams ignore further publishes that ask for a PubAck. It then waits until the
// earlier messages are durable, so that exports see them. ctx does not end the wait for the disk.
func (e *Engine) StopAcknowledging(ctx context.Context) error {
	if !e.factory.services.Acks.Close(ctx) {
		return ctx.Err()
	}
	// The first commit makes streams republish, and the second stores those messages.
	return errors.Join(e.order.Commit(), e.Drain(ctx), e.admin.awaitStored())
}

// DefersSyncs reports whether messages are acknowledged before they are durable.
func (e *Engine) DefersSyncs() bool { return e.o.SyncInterval > 0 }

// Now reads the clock that gives messages their timestamps.
func (e *Engine) Now() time.Time { return e.clock.Now() }

// Drain waits until the messages that the server itself has published are proposed, or ctx ends. Close would drop them.
func (e *Engine) Drain(ctx context.Context) error { return e.async.Drain(ctx) }

// Close stops serving, checkpoints every stream and releases the directory. Its error includes any
// failure of the storage. Disconnect the clients first: their publishes get no acknowledgement.
func (e *Engine) Close() error { return e.close(true) }

func (e *Engine) close(checkpoint bool) error {
	if !e.life.BeginClose() {
		return nil
	}
	e.accounts.Close()
	if checkpoint {
		e.finishRemovals()
	}
	for _, s := range e.streams.all() {
		s.stop()
	}
	e.async.Close()
	e.interest.Close()
	e.life.Cancel()
	var errs []error
	if checkpoint && !e.life.Failed() {
		err := e.order.Commit()
		if err == nil {
			err = e.order.Sync()
		}
		errs = append(errs, err)
	}
	e.life.Seal()
	for _, s := range e.streams.all() { // a repair may have brought a stream online meanwhile
		s.stop()
	}
	e.life.Wait()
	if checkpoint && !e.life.Failed() {
		err := e.maintenance.lastCheckpoints()
		errs = append(errs, err)
		if errors.Is(err, storage.ErrFailed) {
			return errors.Join(append(errs, e.release())...)
		}
		if err := e.stores.removeDeleted(); !space.IsFull(err) { // a full disk is harmless here: the log has the deletions, so the next start removes the files
			errs = append(errs, err)
		}
		errs = append(errs, e.repairs.SpillBacklogs())
		if errors.Join(errs...) == nil {
			errs = append(errs, e.maintenance.Trim())
		}
	}
	if checkpoint && !e.life.Failed() {
		if err := e.clock.Save(e.meta, true); !space.IsFull(err) { // a full disk is harmless here: the next start can use the clock readings that the streams have logged
			errs = append(errs, err)
		}
		anyOffline := func() bool { return len(e.repairs.Offline.All()) > 0 }
		errs = append(errs, e.stores.writes.save(0), e.journal.MarkClean(e.maintenance.neededFrom, anyOffline))
	}
	errs = append(errs, e.release(), e.life.Err())
	return errors.Join(errs...)
}

// closeWait limits how long Close waits for purges and other message removals that are still
// running in the background. The next start finishes what remains, unless it is that of an older
// version.
const closeWait = 10 * time.Second

// finishRemovals waits for the running removals, at most for closeWait.
func (e *Engine) finishRemovals() {
	timer := time.NewTimer(closeWait)
	defer timer.Stop()
	for _, s := range e.streams.all() {
		svc := s.serving()
		if svc == nil {
			continue
		}
		done := svc.Sweeper.Removing()
		if done == nil {
			continue
		}
		select {
		case <-done:
		case <-e.life.Broken():
			return
		case <-timer.C:
			return
		}
	}
}

// release closes all files.
func (e *Engine) release() error {
	e.life.Cancel()
	errs := []error{e.journal.Close()}
	for _, s := range e.streams.all() {
		errs = append(errs, s.replica.Close())
	}
	for _, d := range e.repairs.Offline.All() {
		errs = append(errs, d.Close())
	}
	errs = append(errs, e.stores.closePrepared(), e.catalog.Close())
	if e.meta != nil {
		errs = append(errs, e.meta.Close())
	}
	if e.lock != nil {
		errs = append(errs, e.lock.Close())
	}
	return errors.Join(errs...)
}

// AfterRead is the callback for broker.Options.AfterRead, which runs after the data of one read
// from a client's socket has been processed. It starts committing the commands that were proposed
// meanwhile. If only one client is publishing, that client's read loop does the commit itself.
func (e *Engine) AfterRead() {
	e.unflushed.Flush()
	e.kicks.Kick()
	e.order.KickOrCommit()
}

// ReserveMargin makes ordinary streams find the disk full earlier, so that the streams of MQTT
// sessions and retained messages can go on.
func (e *Engine) ReserveMargin() { e.space.KeepMQTTMargin() }

// Kick starts committing the pending proposals.
func (e *Engine) Kick() { e.kick() }

// Broken is closed when the storage has failed. Pending proposals then get no result.
func (e *Engine) Broken() <-chan struct{} { return e.life.Broken() }

// Checkpoint writes all applied changes to the streams' stores and trims the log.
func (e *Engine) Checkpoint() error { return e.maintenance.checkpointAll() }

// WAL returns the local log, so that a backup can read it.
func (e *Engine) WAL() *wal.Log { return e.journal.WAL() }

// Meta returns the store's meta database.
func (e *Engine) Meta() *metadb.DB { return e.meta }
