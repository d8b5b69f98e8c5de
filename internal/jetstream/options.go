package jetstream

import (
	"io"
	"log/slog"
	"os"
	"time"

	"petiole/internal/broker"
	"petiole/internal/jetstream/compaction"
	"petiole/internal/jetstream/erasure"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/stream"
	"petiole/internal/jetstream/tenant"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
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
	Server   ServerSettings

	ServerName func() string
	Version    string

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
	// SpareFiles, if set, returns how many descriptors are meant for clients and unused. Streams
	// borrow half of them. Call [Engine.AwaitDescriptor] before accepting a client.
	SpareFiles func() int

	Now func() time.Time // the wall clock with the monotonic one; default time.Now
	Log *slog.Logger     // default discards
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
	// openSpare takes a descriptor for the evictor.
	openSpare func() (io.Closer, error)
	capacity  int64 // msgstore.Capacity, or a test's
	replica   bool  // see Replica
	// wrapLog lets a test stand between the engine and its log.
	wrapLog func(ordering.Log) ordering.Log
}

// Defaults of Options.
const (
	DefaultMaxOpenStores = 128
	DefaultIdleClose     = 30 * time.Second
	DefaultSweepSlice    = stream.DefaultRemovalBatch
)

// ServerSettings apply to all accounts.
type ServerSettings = tenant.Settings

// AccountLimits bound an account's streams and consumers.
type AccountLimits = tenant.Limits

// longRepair is the file size, in octets, from which other streams do not wait for an online
// repair. A repair prevents its stream's checkpoints, so log and tables grow. When they reach half
// of their budgets, a long repair is cancelled and starts again with the stream offline.
const longRepair = 256 << 20

func (o Options) withDefaults() Options {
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
	if o.ServerName == nil {
		o.ServerName = func() string { return "" }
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
	if o.Now == nil {
		o.Now = time.Now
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
	if o.openSpare == nil {
		o.openSpare = func() (io.Closer, error) { return os.Open(os.DevNull) }
	}
	return o
}

// maxBorrowedFiles bounds what streams borrow, because each open file takes memory.
const maxBorrowedFiles = 2400

// openFileLimit returns how many files of streams may stay open now.
func (o *Options) openFileLimit() int {
	if o.SpareFiles == nil || o.capacity > 0 { // 32 bits lack the addresses for more
		return o.MaxOpenStores
	}
	return o.MaxOpenStores + min(max(o.SpareFiles()/2, 0), maxBorrowedFiles)
}
