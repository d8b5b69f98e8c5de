package jetstream

import (
	"io"
	"log/slog"
	"os"
	"time"

	"petiole/internal/jetstream/compaction"
	"petiole/internal/jetstream/erasure"
	"petiole/internal/jetstream/filestore"
	"petiole/internal/jetstream/formats"
	"petiole/internal/jetstream/ordering"
	"petiole/internal/jetstream/stream"
	"petiole/internal/jetstream/tenant"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
)

// DefaultMaxPayload is the default of Options.MaxPayload.
const DefaultMaxPayload = 1 << 20

// Options configures an engine. Account and Dir are required.
type Options struct {
	Account *broker.Account
	Dir     string // the store directory; created if it does not exist
	FS      vfs.FS // file system of the log; default vfs.OS

	// With a SyncInterval of 0, a message is acknowledged after it is synced. With a larger value
	// it is acknowledged after the write, and synced within this interval.
	SyncInterval time.Duration
	// CompressExports compresses the files of capture streams, derived streams and streams that take
	// exports, whatever their own setting. If it is nil, that holds only for the streams that exports
	// have made. It leaves buckets alone.
	CompressExports *bool
	// Clustered says that [Engine.Join] will be called.
	Clustered bool
	// RestoreOnly keeps the streams that Engine.Restore creates from serving until the next Open. So
	// nothing copies, delivers or expires while a tool fills the store.
	RestoreOnly bool
	MaxMemory   int64 // limit in bytes for all memory streams; 0 or less: no limit
	MaxStore    int64 // limit in bytes for all file streams; 0 or less: no limit
	MaxPayload  int   // the broker's maximum payload in bytes; default 1 MiB
	// Accounts lists the accounts that have JetStream in addition to Account, which is
	// [broker.GlobalAccount]. See [Engine.SetAccounts].
	Accounts map[string]AccountLimits
	Server   ServerSettings
	// LongAcks makes consumers name domain and account in the subjects of acknowledgements and flow control.
	LongAcks bool

	// Limit, if set, keeps the store readable for an earlier program until [Engine.LiftLimit].
	Limit *formats.Limit

	// Withholds is [service.Env.Withholds]. It is an option, because consumers deliver as soon as the engine is open.
	Withholds func(account string, to []byte, stored ...[]byte) bool
	// BeforeCopy is [service.Env.BeforeCopy].
	BeforeCopy func(account, stream, source, target string)
	// Missed is [service.Env.Missed].
	Missed func(id accounts.StreamID, consumer string, n uint64)
	// BeforeDelete, if set, is called before a stream of this node is deleted. It must not block.
	BeforeDelete func(*Stream)
	// ErasesRemoved, if set, says whether removed messages are overwritten after a start and once a
	// day. It must not block.
	ErasesRemoved func() bool

	ServerName func() string
	Version    string

	// WALBudget is the log size in bytes at which publishers must wait. Checkpoints start to
	// shorten the log at half of it. Default 128 MiB.
	//
	// TableBudget is the total size in bytes of the streams' memtables at which checkpoints start.
	// Publishers wait at six times that. Default 8 MiB.
	WALBudget   int64
	TableBudget int64
	// SweepSlice is the number of messages that one log record examines or removes. Operations that
	// may cover millions of messages, such as a purge, are split into records of this size. Default
	// 1024.
	SweepSlice  int
	SegmentSize int64 // size of a log segment in bytes; default 32 MiB

	// MaxOpenStores is the number of stream files that may stay open; default 128. IdleClose is the
	// time after which an unused file is closed even below that number; default 30 s.
	MaxOpenStores int
	IdleClose     time.Duration
	// SpareFiles, if set, returns how many of the file descriptors reserved for client connections
	// are unused. Streams may borrow half of those for their files. Call [Engine.AwaitDescriptor]
	// before accepting a client.
	SpareFiles func() int
	// ForceGC lets the engine run the garbage collector when it has freed much memory. A collection
	// affects the whole process, so leave this unset when the engine is embedded in another
	// program.
	ForceGC bool

	Now func() time.Time // must include a monotonic reading; default time.Now
	Log *slog.Logger     // by default, output is discarded
	// OnFail is called once when the storage has failed. Nothing is acknowledged after that: the
	// process must exit and recover.
	OnFail func(error)

	scrubFirst   time.Duration                                   // delay before the files are first checked for damage; compaction.ScrubFirst except in tests
	eraseAfter   time.Duration                                   // how long the eraser waits for more requests before it overwrites deleted messages; erasure.After except in tests
	compactEvery time.Duration                                   // interval of the search for files to compact; compaction.Every except in tests
	salvage      func(dir string) (msgstore.RepairReport, error) // if set, tests use it in place of the function that salvages a stream's damaged files
	longRepair   int64                                           // file size at which a repair counts as long; tests override the constant of that name
	// openStore is msgstore.Open except in tests.
	openStore func(dir string, o msgstore.Options) (filestore.Backing, error)
	// worthReturning lets tests override the constant of that name: the amount of freed memory that
	// is returned to the system at once.
	worthReturning int64
	// openSpare opens the file descriptor that the evictor keeps in reserve for when the process
	// has none left.
	openSpare func() (io.Closer, error)
	capacity  int64 // limit on the total size of the streams' files, for small address spaces; msgstore.Capacity except in tests
	replica   bool  // the engine was opened by OpenReplica, and only applies records
	// wrapLog lets a test intercept the engine's calls to its log.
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

// longRepair is the file size, in bytes, from which the repair of a serving stream's file counts as
// long. A repair blocks its stream's checkpoints, so the log and the memtables grow. When they
// reach half of their budgets, a long repair is cancelled and starts again with the stream offline.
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

// maxBorrowedFiles limits how many of the descriptors reserved for clients the streams may use for
// their files, because each open file takes memory.
const maxBorrowedFiles = 2400

// openFileLimit returns how many files of streams may stay open now.
func (o *Options) openFileLimit() int {
	if o.SpareFiles == nil || o.capacity > 0 { // capacity is set in a 32-bit process, which lacks the address space to map more files
		return o.MaxOpenStores
	}
	return o.MaxOpenStores + min(max(o.SpareFiles()/2, 0), maxBorrowedFiles)
}
