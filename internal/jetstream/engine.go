// Package jetstream is the JetStream engine: it opens a store directory, brings
// its streams and consumers back, takes published messages through the
// write-ahead log into the streams' machines, and answers the API on
// $JS.API.> subjects.
//
//	publisher ──► handler ──► Proposer ──► wal ──► onCommit ──► Machine.Apply
//	   ▲          (read loop)            (fdatasync)                 │
//	   └──────────────── PubAck ◄────────────────────────────────────┘
//
// Locks, in the order in which they are taken: Engine.apiMu (one change of the
// set of streams at a time), Stream.apiMu (one change of the set of consumers
// at a time), Stream.mu (the machines of a stream), Engine.mu. Under Stream.mu
// nothing waits for the log: records made there are proposed lazily. What is
// published inside the process, under whatever lock, reaches the engine's
// handlers on a goroutine of its own.
package jetstream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"petiole/internal/broker"
	"petiole/internal/jetstream/batch"
	"petiole/internal/jetstream/catalog"
	"petiole/internal/jetstream/checkpointer"
	"petiole/internal/jetstream/clock"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/compaction"
	"petiole/internal/jetstream/erasure"
	"petiole/internal/jetstream/exports"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/layout"
	"petiole/internal/jetstream/loss"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/requests"
	"petiole/internal/jetstream/space"
	"petiole/storage"
	"petiole/storage/metadb"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
	"petiole/storage/wal"
)

// DefaultMaxPayload is the default of Options.MaxPayload.
const DefaultMaxPayload = 1 << 20

// Options configures an engine. Account and Dir are required.
type Options struct {
	Account *broker.Account
	Dir     string // the store directory; created if need be
	FS      vfs.FS // file system of the log; default vfs.OS

	// SyncInterval 0 acknowledges after the disk has it; above 0 it
	// acknowledges after the operating system has it, and syncs at most this
	// much later.
	SyncInterval time.Duration
	MaxMemory    int64 // octets in memory streams; 0 or less: no limit
	MaxStore     int64 // octets in file streams; 0 or less: no limit
	MaxPayload   int   // the broker's, in octets; default 1 MiB
	// Accounts are those that have JetStream beside Account, which is
	// [broker.GlobalAccount]; see SetAccounts.
	Accounts map[string]AccountLimits

	ServerName, ServerID, Version string

	// WALBudget is how many octets the log may have before publishers have to wait;
	// checkpoints make room from half of that on. Default 128 MiB. TableBudget is
	// how many octets all streams together may hold that are not checkpointed
	// before those are; at six times that publishers wait. Default 8 MiB.
	WALBudget   int64
	TableBudget int64
	// SweepSlice is how many messages one record of the log looks at, or removes,
	// where that may be millions. Default 1024.
	SweepSlice  int
	SegmentSize int64 // octets of a log segment; default 32 MiB

	// MaxOpenStores is how many streams may have their files open at a time for
	// long; default 128. IdleClose is how long a stream's file stays open unused,
	// below that number; default 30 s.
	MaxOpenStores int
	IdleClose     time.Duration

	Log *slog.Logger // default discards
	// OnFail is called once when the storage has failed. Nothing is
	// acknowledged any more: the process has to end and recover.
	OnFail func(error)

	scrubFirst   time.Duration                                   // how long after the start the first scrub begins; compaction.ScrubFirst, or a test's
	eraseAfter   time.Duration                                   // how long requests to overwrite messages are gathered; erasure.After, or a test's
	compactEvery time.Duration                                   // how often it is looked for files to compact; compaction.Every, or a test's
	salvage      func(dir string) (msgstore.RepairReport, error) // a test's, instead of repairing
	longRepair   int64                                           // longRepair, or a test's
	// openStore is msgstore.Open, or a test's.
	openStore func(dir string, o msgstore.Options) (filestore.Backing, error)
	now       func() time.Time // time.Now, or a test's clock that leaps
	capacity  int64            // msgstore.Capacity, or a test's
	replica   bool             // see Replica
	// wrapLog lets a test stand between the engine and its log.
	wrapLog func(ordering.Log) ordering.Log
}

// Defaults of Options.
const (
	DefaultMaxOpenStores = 128
	DefaultIdleClose     = 30 * time.Second
)

// ErrClosed says that the engine does not serve any more.
var ErrClosed = errors.New("JetStream has been closed")

// Engine serves the streams of one store directory.
type Engine struct {
	o       Options
	log     *slog.Logger
	account *account // broker.GlobalAccount
	lock    io.Closer
	meta    *metadb.DB
	wal     *wal.Log
	order   ordering.Log

	// accounts are those that have been asked for, limits those that have JetStream.
	accMu     sync.Mutex
	accounts  map[string]*account
	limits    map[string]AccountLimits
	attending bool // their requests are taken

	streams atomic.Pointer[map[catalog.ID]*Stream] // replaced, never changed
	apiMu   sync.Mutex
	repairs *repair.Repairs
	dir     layout.Dir
	// applyMu is held by recovery, by onCommit and by whoever takes a stream out
	// of service or back into it; what follows is under it.
	applyMu sync.Mutex
	groups  map[storage.GroupID]*Stream
	touched []*Stream
	// answered are the accounts whose publishers have been answered in this commit.
	answered []*account
	scratch  []byte
	// fastDone are messages of fast batches that have been applied, to be answered.
	fastDone []*batch.Message

	begin loss.Start   // of the log; after recovery under trimMu
	lost  loss.Records // by recovery in the log, in its order; not changed after that

	book      *catalog.Book
	nextGroup uint64 // under mu; ahead of book.next by a creation on its way through the log
	lastLSN   atomic.Uint64
	rulesFrom storage.LSN // the first record applied by the rules in force; not changed after recovery
	rulesKept bool        // the meta database has it; the housekeeper's after recovery
	live      bool        // recovery is over
	closing   atomic.Bool
	failed    atomic.Bool
	failOnce  sync.Once
	failure   error // set before broken is closed

	mu       sync.Mutex
	prepared map[storage.GroupID]storage.Store // opened for a creation under way
	doomed   map[uint64]catalog.Files          // deleted, and not in the meta database any more: their files go
	// keepers says which exports want a stream's messages kept, see OnKeep.
	keepers  atomic.Pointer[func(account, stream string) []command.Hold]
	watchers map[int]func()
	// mourners are told when a stream is deleted, by its group.
	mourners map[storage.GroupID]map[int]func()
	watchID  int

	crowded   atomic.Pointer[crowding]  // a message that max_file or max_mem refuses
	crowdTold atomic.Pointer[time.Time] // when that was logged

	memUsed, storeUsed  atomic.Int64
	maxMemory, maxStore atomic.Int64           // as in Options; see SetLimits
	subs                []*broker.Subscription // of accounts' requests; guarded by accMu
	async               asyncQueue             // messages published inside
	interest            asyncQueue             // listeners of push consumers; waits for streams' locks only
	wg                  sync.WaitGroup         // goroutines that end with the engine, see spawn
	spawnMu             sync.Mutex
	ended               bool            // no more of them
	ending              context.Context // done when the engine is being closed
	end                 context.CancelFunc
	checkpointer        *checkpointer.Checkpointer
	answers             *requests.Answers
	apiSlots            chan struct{}   // one element for each request that waits for the log
	done                chan struct{}   // closed with the engine
	broken              chan struct{}   // closed when the storage has failed
	choresNow           chan struct{}   // wakes the housekeeper
	eraser              *erasure.Eraser // of an engine that serves
	ticks               atomic.Int64    // the housekeeper's, of which 6 make IdleClose
	openStores          atomic.Int64
	space               *space.Space
	clock               *clock.Clock
	writes              writes
	runs                *exports.Book // how far streams have been exported
	trimMu              sync.Mutex    // one trim at a time
	moveMu              sync.Mutex    // see everyone; nothing is done under it but that
	batches             batch.Totals  // of atomic batches under way
	fastBatches         atomic.Int64  // under way
	ackCount            atomic.Uint32 // acknowledgements: after every 64th of them it is looked at the log
	durMu               sync.Mutex
	awaitingSync        map[*Stream]struct{} // have applied what is not durable yet
}

// Open opens the store directory, recovers what it holds and begins to serve.
func Open(o Options) (*Engine, error) {
	return open(o, func(e *Engine) error {
		if err := e.settleLost(); err != nil {
			return err
		}
		if err := e.openRuns(); err != nil {
			return err
		}
		return e.start()
	})
}

// open opens the store directory, recovers what it holds and hands that to begin.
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

// newEngine returns an engine that has done nothing yet.
func newEngine(o Options) *Engine {
	if o.FS == nil {
		o.FS = vfs.OS
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	if o.WALBudget <= 0 {
		o.WALBudget = DefaultWALBudget
	}
	if o.SegmentSize <= 0 {
		o.SegmentSize = defaultSegmentSize
	}
	if o.TableBudget <= 0 {
		o.TableBudget = DefaultTableBudget
	}
	if o.SweepSlice <= 0 {
		o.SweepSlice = DefaultSweepSlice
	}
	if o.MaxPayload <= 0 {
		o.MaxPayload = DefaultMaxPayload
	}
	if o.MaxOpenStores <= 0 {
		o.MaxOpenStores = DefaultMaxOpenStores
	}
	if o.IdleClose <= 0 {
		o.IdleClose = DefaultIdleClose
	}
	if o.compactEvery <= 0 {
		o.compactEvery = compaction.Every
	}
	if o.eraseAfter <= 0 {
		o.eraseAfter = erasure.After
	}
	if o.scrubFirst <= 0 {
		o.scrubFirst = compaction.ScrubFirst
	}
	if o.now == nil {
		o.now = time.Now
	}
	if o.longRepair <= 0 {
		o.longRepair = longRepair
	}
	if o.capacity <= 0 {
		o.capacity = msgstore.Capacity()
	}
	if o.openStore == nil {
		o.openStore = func(dir string, o msgstore.Options) (filestore.Backing, error) { return msgstore.Open(dir, o) }
	}
	e := &Engine{
		o: o, log: o.Log, dir: layout.Dir{FS: o.FS, Root: o.Dir}, accounts: map[string]*account{},
		groups:       map[storage.GroupID]*Stream{},
		prepared:     map[storage.GroupID]storage.Store{},
		watchers:     map[int]func(){},
		mourners:     map[storage.GroupID]map[int]func(){},
		awaitingSync: map[*Stream]struct{}{},
		book:         catalog.NewBook(),
		doomed:       map[uint64]catalog.Files{},
		choresNow:    make(chan struct{}, 1),
		answers:      requests.NewAnswers(),
		apiSlots:     make(chan struct{}, maxInflight),
		done:         make(chan struct{}),
		broken:       make(chan struct{}),
		nextGroup:    uint64(storage.MetaGroup) + 1,
	}
	e.space = space.New(space.Options{
		FS: o.FS, Dir: o.Dir, Log: o.Log, Capacity: o.capacity,
		Stored: func() bool {
			return e.storeUsed.Load() >= space.FirstBallast || e.writes.messages.Load() >= space.FirstBallast
		},
		Chores:  e.wakeHousekeeper,
		Retry:   func() { e.wakeCheckpointer(); e.wakeHousekeeper() },
		Closing: e.closing.Load, Fail: e.fail,
	})
	e.checkpointer = e.newCheckpointer()
	e.clock = clock.New(o.now, o.Log, e.wakeHousekeeper)
	e.SetLimits(o.MaxMemory, o.MaxStore)
	e.SetAccounts(o.Accounts)
	e.account = e.attend(o.Account)
	e.ending, e.end = context.WithCancel(context.Background())
	e.repairs = e.newRepairs()
	e.streams.Store(&map[catalog.ID]*Stream{})
	return e
}

// start makes the recovered streams live and registers the handlers.
func (e *Engine) start() error {
	var told clock.Reading
	for _, s := range *e.streams.Load() {
		if aged, wall := s.m.Told(); aged > told.Aged {
			told = clock.Reading{Aged: aged, Wall: wall}
		}
	}
	e.clock.Start(e.meta, told)
	e.eraser = e.newEraser()
	e.live = true
	e.space.Serving.Store(true)
	e.writes.counting.Store(true)
	e.wg.Go(e.runCheckpointer)
	// What came back out of the log may exceed the tables' budget, and nobody
	// may publish for a long time.
	e.wakeCheckpointer()
	e.wg.Go(e.housekeeper)
	e.wg.Go(e.runCompactor)
	e.wg.Go(e.runEraser)
	e.wg.Go(e.async.run)
	e.wg.Go(e.interest.run)
	for _, s := range *e.streams.Load() {
		if err := s.Lead(); err != nil {
			return err
		}
	}
	e.startRepairs()
	e.accMu.Lock()
	defer e.accMu.Unlock()
	e.attending = true
	for _, a := range e.accounts {
		e.subs = append(e.subs, a.handle()...)
	}
	return nil
}

// Leave tells clients whose pull requests wait that the server is about to
// stop, so that they ask elsewhere or later. They have to be connected still.
func (e *Engine) Leave() {
	for _, s := range e.Streams() {
		s.mu.Lock()
		for _, c := range s.consumers {
			s.input(c, func(time.Time) { c.m.Leave() })
		}
		s.mu.Unlock()
	}
}

// Close stops serving, checkpoints every stream and releases the directory. A
// failure of the storage, which Options.OnFail is told of, is its error too.
// Clients should be gone: what they publish now is not acknowledged.
func (e *Engine) Close() error { return e.close(true) }

func (e *Engine) close(checkpoint bool) error {
	if e.closing.Swap(true) {
		return nil
	}
	e.accMu.Lock()
	for _, s := range e.subs {
		s.Close()
	}
	e.accMu.Unlock()
	if checkpoint {
		e.finishRemovals()
	}
	for _, s := range *e.streams.Load() {
		s.stop()
	}
	e.async.close()
	e.interest.close()
	close(e.done)
	var errs []error
	e.end()
	if checkpoint && !e.failed.Load() {
		err := e.order.Commit()
		if err == nil {
			err = e.order.Sync()
		}
		errs = append(errs, err)
	}
	e.spawnMu.Lock()
	e.ended = true
	e.spawnMu.Unlock()
	for _, s := range *e.streams.Load() { // some may have come into service meanwhile
		s.stop()
	}
	e.wg.Wait()
	if checkpoint && !e.failed.Load() {
		err := e.lastCheckpoints()
		errs = append(errs, err)
		if errors.Is(err, storage.ErrFailed) {
			return errors.Join(append(errs, e.release())...)
		}
		if err := e.saveAndDestroy(); !space.Missing(err) { // the log has it
			errs = append(errs, err)
		}
		errs = append(errs, e.repairs.ParkBacklogs())
		if len(slices.DeleteFunc(slices.Clone(errs), func(err error) bool { return err == nil })) == 0 {
			errs = append(errs, e.trim())
		}
	}
	if checkpoint && !e.failed.Load() {
		if err := e.clock.Save(e.meta, true); !space.Missing(err) { // the streams were told not long ago
			errs = append(errs, err)
		}
		errs = append(errs, e.saveWritten(0), e.clearLogStart())
	}
	errs = append(errs, e.release())
	select {
	case <-e.broken: // it may have been since the closing began, with nobody left to hear of it
		errs = append(errs, e.failure)
	default:
	}
	return errors.Join(errs...)
}

// spawn runs fn on a goroutine that Close waits for; it reports false if that
// has begun to.
func (e *Engine) spawn(fn func()) bool {
	e.spawnMu.Lock()
	defer e.spawnMu.Unlock()
	if e.ended {
		return false
	}
	e.wg.Go(fn)
	return true
}

// release closes what is open.
func (e *Engine) release() error {
	e.end()
	var errs []error
	if e.wal != nil {
		errs = append(errs, e.wal.Close())
	}
	for _, s := range *e.streams.Load() {
		errs = append(errs, s.store.Close())
	}
	for _, d := range e.repairs.Offline.All() {
		errs = append(errs, d.Close())
	}
	e.mu.Lock()
	for _, store := range e.prepared { // of a creation that was cut short
		errs = append(errs, store.Close())
	}
	clear(e.prepared)
	e.mu.Unlock()
	errs = append(errs, e.book.Close())
	if e.meta != nil {
		errs = append(errs, e.meta.Close())
	}
	if e.lock != nil {
		errs = append(errs, e.lock.Close())
	}
	return errors.Join(errs...)
}

// fail ends acknowledging for good.
func (e *Engine) fail(err error) {
	e.failed.Store(true)
	e.failOnce.Do(func() {
		e.failure = err
		close(e.broken)
		if e.o.OnFail != nil {
			e.o.OnFail(err)
		}
	})
}

// failBehind is fail with an error that nobody waits for. While the engine is
// being closed, what was cut short by that is no failure.
func (e *Engine) failBehind(err error) {
	if e.closing.Load() && (errors.Is(err, context.Canceled) || errors.Is(err, storage.ErrClosed) || errors.Is(err, ErrClosed)) {
		return
	}
	e.fail(err)
}

// AfterRead is for broker.Options.AfterRead: it starts committing what the
// read handed in. What a publisher sends alone is committed on its own read
// loop: it is waiting for the acknowledgement.
func (e *Engine) AfterRead() { e.order.KickOrCommit() }

// Kick starts committing what was handed in.
func (e *Engine) Kick() { e.order.Kick() }

// Meta returns the store directory's small facts.
func (e *Engine) Meta() *metadb.DB { return e.meta }
