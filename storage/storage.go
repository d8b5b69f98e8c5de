// Package storage defines the contracts between Petiole's storage layers.
//
// One write path leads through all of them. A command is appended to the shared write-ahead log
// (package wal). It becomes durable together with every command that waited for the same fdatasync,
// and is then applied to its group's state machine. The machine keeps messages in a [Store]. The
// store serves reads from a memtable and, for checkpointed data, from bbolt (package msgstore). A
// checkpoint moves the memtable and the machine's keyed state into bbolt in several transactions,
// and the last one makes all of it visible at once. Log segments below every group's checkpoint are
// then recycled.
//
//	Append ──► wal: one write, one fdatasync ──► Apply ──► Store (memtable)
//	                                                         │ Checkpoint
//	                      segments recycled ◄── bbolt ◄──────┘
//
// A power cut therefore loses no acknowledged data: the log holds everything that bbolt does not
// hold yet.
package storage

import (
	"context"
	"errors"

	"petiole/storage/vfs"
)

// LSN is a log sequence number: the position of one record in the shared
// write-ahead log. The first record has LSN 1; zero means "none". LSNs rise by
// one per record over the life of a store directory and are never reused.
type LSN uint64

// Earlier returns the lower of two LSNs, ignoring an LSN of 0.
func Earlier(a, b LSN) LSN {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// GroupID names the state machine that a record belongs to. Group 1 is the
// meta group (which streams exist); every stream is a group of its own. Zero
// is invalid. Group numbers are never reused within a store directory.
type GroupID uint64

// MetaGroup is the group whose state machine tracks which streams exist.
const MetaGroup GroupID = 1

// MaxSubject is the maximum length of a stored subject, in bytes.
const MaxSubject = 32_768

// Errors shared by all storage layers. They are wrapped with the operation and its object; test
// them with errors.Is.
var (
	// ErrNotFound means that no stored message has the requested sequence or subject.
	ErrNotFound = errors.New("message not found")
	// ErrEOF means that no message matches at or after a position.
	ErrEOF = errors.New("no further message")
	// ErrSlow means that [Store.TryNext] has left out a long search.
	ErrSlow = errors.New("the search may be slow")
	// ErrCorrupt means that stored data fails its checksum or is malformed.
	ErrCorrupt = errors.New("corrupt data")
	// ErrFailed means that an earlier write or fsync failed. Nothing may be acknowledged after it.
	// The process must exit and recover from disk.
	ErrFailed = errors.New("storage failed, restart to recover")
	// ErrFormat means that the data is intact but was written by a newer version of the program. It
	// is not damage: nothing is repaired, quarantined or skipped because of it, and the store is
	// not opened.
	ErrFormat = errors.New("of a format that this version of the program does not know; start the version that wrote it")
	// ErrClosed means that the store or log has been closed.
	ErrClosed = errors.New("storage closed")
	// ErrNoAddressSpace means that the process has too little address space left to map a file into
	// memory, or to enlarge that memory map. This mostly affects 32-bit programs.
	ErrNoAddressSpace = errors.New("no address space left to map a stream's file: close, purge or delete others, or use the 64-bit program")
	// ErrLocked means that another process uses the store directory.
	ErrLocked = vfs.ErrLocked
)

// Message is one stored message. Its slices belong to the code that returned it and must not be
// modified. The slices of a loaded message stay valid while they are referenced, because they never
// alias a memory map.
type Message struct {
	Seq     uint64 // position in the stream, from 1
	Time    int64  // time of storing, in Unix nanoseconds
	Subject string
	Header  []byte // raw NATS header block, "NATS/1.0\r\n...\r\n\r\n"; nil if none
	Data    []byte
	// Stamped says that Header is a stamp, the short form of package stamp. Append takes such messages, and no read returns one.
	Stamped bool
}

// HeaderLen returns the length of the header as text.
func (m *Message) HeaderLen() int {
	if m.Stamped && len(m.Header) > 0 {
		return len(m.Header) + int(m.Header[0])
	}
	return len(m.Header)
}

// Size returns the number of bytes that the message counts towards a stream's limits.
func (m *Message) Size() uint64 {
	// nats-server counts 4 (record length), 8 (seq), 8 (time), 2 (subject length) and 8 (checksum)
	// bytes in addition to the contents, and 4 more for the length of a header.
	n := len(m.Subject) + len(m.Data) + 22 + 8
	if len(m.Header) > 0 {
		n += m.HeaderLen() + 4
	}
	return uint64(n)
}

// State holds a store's counters and sequence range. In an empty store, First is Last+1.
type State struct {
	Msgs      uint64 // messages held
	Bytes     uint64 // sum of Message.Size over all messages
	First     uint64 // lowest sequence held
	FirstTime int64  // time of the first message, Unix ns; 0 if none
	Last      uint64 // highest sequence ever assigned (0 before the first)
	LastTime  int64  // time of the last message appended, Unix ns; 0 if none
	Subjects  int    // distinct subjects held
	Deleted   uint64 // number of sequences between First and Last that hold no message
}

// SubjectState summarises the messages of one subject. First and Last refer to existing messages.
type SubjectState struct {
	Msgs  uint64
	First uint64
	Last  uint64
}

// KV is one entry of the key-value state that a state machine stores with its messages.
type KV struct {
	Key   string
	Value []byte // nil deletes the key
}

// Filter selects subjects. The zero Filter selects every message. Patterns are
// NATS subjects with wildcards; a message matches if any pattern does.
type Filter struct {
	Patterns []string
	literal  bool
}

// Named returns the filter that selects one stored subject. A stored subject is never treated as a
// pattern, even though a client may publish to a subject such as "a.*".
func Named(name string) Filter { return Filter{Patterns: []string{name}, literal: true} }

// Name returns the filter's subject, if the filter selects exactly one.
func (f Filter) Name() (string, bool) {
	if len(f.Patterns) != 1 {
		return "", false
	}
	return f.Patterns[0], f.literal || !HasWildcard(f.Patterns[0])
}

// Store holds the messages of one stream and the small key-value state (see KV) of its state
// machine. Message contents passed to Append may alias a WAL batch, so they must not change
// afterwards.
//
// A Store has a single writer, which calls Append, AppendAll, Skip, Remove, Purge, Trim and Freeze under the
// stream's lock. Any goroutine may read at any time.
type Store interface {
	// State returns the store's counters and sequence range, in constant time.
	State() State
	// Append stores m under the next sequence, State().Last+1, and returns the sequence used. If
	// m.Seq is higher, it uses m.Seq instead, and the skipped sequences hold no message.
	Append(m Message) (uint64, error)
	// AppendAll is like Append for each message, but faster. It sets their sequences.
	AppendAll(msgs []Message) error
	// Skip uses up the sequences through seq without storing messages under them.
	Skip(seq uint64) error
	// Load returns the message at seq, or ErrNotFound.
	Load(seq uint64) (Message, error)
	// Has reports whether there is a message at seq, without reading it.
	Has(seq uint64) bool
	// LoadNext returns the first message at or after seq that f selects, or ErrEOF. Like Load and
	// Range, it reports a damaged message as a *CorruptError with its sequence; the caller may
	// continue after that sequence. When few subjects match, LoadNext does not scan the messages of
	// other subjects.
	LoadNext(f Filter, seq uint64) (Message, error)
	// TryNext is like LoadNext, but returns ErrSlow in place of a search that the writer should not wait
	// for. The store caches what LoadNext finds, so TryNext then succeeds for the following messages.
	TryNext(f Filter, seq uint64) (Message, error)
	// LoadLast returns the last message at or below the sequence max that matches the pattern, or
	// ErrNotFound. A max of 0 means no bound.
	LoadLast(pattern string, max uint64) (Message, error)
	// NthLast returns the sequence of the n-th last message that matches the
	// pattern, or ErrNotFound if there are fewer. It reads no messages.
	NthLast(pattern string, n uint64) (uint64, error)
	// Range calls fn for the messages from seq on, in order, until fn returns false or no message
	// is left. It reads ahead, so it is the fastest way to read many messages.
	Range(seq uint64, fn func(Message) bool) error
	// Scan is like Range, but a message's subject, header and data are valid only until fn returns.
	// It reuses their memory, so a long read leaves no garbage.
	Scan(seq uint64, fn func(Message) bool) error
	// Subject returns the summary of one literal subject.
	Subject(subject string) (SubjectState, bool)
	// Subjects calls fn for every subject that matches pattern (all if
	// empty), in no particular order, until fn returns false.
	Subjects(pattern string, fn func(subject string, s SubjectState) bool)
	// NumPending counts the messages at or after seq that f selects.
	NumPending(f Filter, seq uint64) uint64
	// CountsQuickly reports whether NumPending has so little to do that the writer can wait for it.
	CountsQuickly(f Filter, seq uint64) bool
	// Count is like NumPending, but exact although the writer goes on. The number follows the store's
	// changes until finish returns it. Call finish exactly once. ok is false if ctx has ended, or if a
	// full purge or a repair has spoilt the count.
	Count(ctx context.Context, f Filter, seq uint64) (finish func() (n uint64, ok bool))
	// NumIn counts the messages in spans that f selects. The spans must be in ascending order.
	NumIn(f Filter, spans []Span) uint64
	// Gaps returns the sequences in [from, to] that lie between the first and the last message and
	// hold no message, in ascending order. It reads no messages.
	Gaps(from, to uint64) []Span
	// SeqAtTime returns the first sequence whose time is at or after t, in Unix nanoseconds, or
	// State().Last+1 if there is none. Unreadable messages may lower the result but never raise it,
	// because expiry removes all messages below the result.
	SeqAtTime(t int64) uint64
	// Remove deletes the message at seq and returns its size, or ErrNotFound.
	Remove(seq uint64) (uint64, error)
	// Purge deletes the messages below the sequence upto that match pattern, but keeps the newest
	// keep of them. An upto of 0 means no bound, and an empty pattern matches everything. Purge
	// returns the number deleted, even with an error. Sequence numbering continues unchanged.
	Purge(pattern string, upto, keep uint64) (uint64, error)
	// Trim deletes up to n of the oldest messages of one literal subject that lie below the
	// sequence upto. An upto of 0 means no bound, and an empty subject means all subjects. Trim
	// returns the number deleted, even with an error. Its cost depends on n, not on the number of
	// stored messages.
	Trim(subject string, upto, n uint64) (uint64, error)

	// Applied returns the LSN of the last record that the durable state reflects. A restart finds
	// that state before it replays the log.
	Applied() LSN
	// TableBytes returns the bytes of memory used by messages that no checkpoint has written yet.
	TableBytes() int64
	// Freeze sets aside all changes applied so far for the next checkpoint to write, in constant
	// time and without I/O. These changes are called the frozen set. lsn is the last record
	// applied, and kvs holds the key-value entries changed since the last Freeze. At most one
	// frozen set exists: Freeze returns false while one is pending. kvs must not change until the
	// checkpoint is done.
	Freeze(lsn LSN, kvs []KV) bool
	// Checkpoint writes the changes that Freeze set aside to disk atomically: a restart finds all
	// of them or none. It runs concurrently with readers and the writer. After an error the changes
	// are still pending and the durable state is unchanged, unless Applied shows that they were
	// written. ErrFailed means that a write or sync failed. Other errors are recoverable:
	// ErrCorrupt by a repair, and syscall.ENOSPC by freeing space.
	Checkpoint() error
	// KVs calls fn, in key order, for each checkpointed key-value entry (see KV) whose key has the
	// prefix.
	KVs(prefix string, fn func(key string, value []byte) error) error
	// Close releases the files without a checkpoint. Replaying the log restores the unsaved
	// changes.
	Close() error
	// Destroy closes the store and removes its files.
	Destroy() error
}
