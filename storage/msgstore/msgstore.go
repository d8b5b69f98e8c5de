// Package msgstore is the durable message store: a memtable of unsaved changes in front of one
// bbolt file per stream.
//
//	Append ─► active set ─Freeze─► frozen set ─Checkpoint─► msgs.db
//	            ▲                     ▲                        ▲
//	reads ──────┴─────────────────────┴────────────────────────┘
//
// A checkpoint adds messages in several transactions, above the last sequence, where readers do not
// look. Its last transaction atomically commits those messages, the removals, the summaries, the
// keyed state and the LSN that they reflect. After a power cut the file is therefore exactly the
// state at some LSN, and the log is replayed from there. The checkpoint then writes the high-water
// mark and reclaims the space of deleted messages. format.go describes the file's layout.
//
// Freed space is reused. The file shrinks when it is compacted, or when a checkpoint finds no live
// message in it and replaces it.
package msgstore

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/boltfile"
	"petiole/storage/internal/memtable"
	"petiole/storage/vfs"
)

// FileName is the name of the store's file in its directory.
const FileName = "msgs.db"

const (
	// mmapSize is the minimum address space (not memory) mapped. The map should rarely grow,
	// because bbolt then copies all of the transaction's data and waits for readers.
	mmapSize = 256 << 20
	// mmapSize32 is the minimum in 32-bit programs.
	mmapSize32      = 8 << 20
	mmapSizeWindows = 256 << 10
	// pageSize is the page size of new files, in bytes. Two chunks fill a page. Larger pages make
	// checkpoints faster, but make small checkpoints write more.
	pageSize = 8192
	// allocSize is the step in which the file grows.
	allocSize = 2 << 20
)

// ErrFormat means that a file was written by a newer version of the program.
var ErrFormat = storage.ErrFormat

// Options tune a Store. The zero value is ready for use.
type Options struct {
	// Log receives messages for the operator (default: slog.Default()).
	Log *slog.Logger
	// WALOldest is the LSN of the oldest record in the log, or 0 if that is unknown or the log is
	// empty. Open needs it for a file that is older than the store's high-water mark. Such a store
	// can catch up by replay if the log has all records after the file's LSN.
	WALOldest storage.LSN
	// AcceptStale lets Open succeed although the file is older than the store's high-water mark and
	// cannot catch up from the log. The lost sequences are skipped, so that none is assigned twice.
	// [Store.Stale] returns the loss.
	AcceptStale bool
	// Inherited says that this process opens the store for the first time, so an earlier process
	// may have left the files. Open then syncs them and reads them from the disk, because the page
	// cache may show writes whose sync failed. Otherwise the log could be trimmed on the strength
	// of data that a power cut would undo.
	Inherited bool
	// Draft creates the store without a sync, if its directory does not exist. Install or the first
	// checkpoint makes it durable. If it is closed before that, the next Open finds no store.
	Draft bool
	// Damaged, if set, is called the first time that a removal has worked around damage, and not
	// again until after a repair. The store keeps working, but needs Repair. The callback runs
	// inside the store, so it must not use the store or block.
	Damaged func(error)
	// Strict is for replicas, which must not diverge because of damage. Open rebuilds no index.
	// Damaged is called for all damage that the open store finds, on any goroutine, even from
	// methods that return no error. From then on, Checkpoint and Ship fail with storage.ErrCorrupt.
	// If Inherited is set too, the store checks that no key-value entry and no entry of the subject
	// index is missing.
	Strict bool
	// Compress, if set, says whether a checkpoint compresses its messages. It is called outside any
	// transaction, before each checkpoint that has messages. It must not use the store.
	Compress func() bool
	// KeepStamps, if set, says whether a checkpoint writes stamps, which older programs cannot read. Otherwise
	// it writes their text. It is called like Compress, if the checkpoint has stamped messages.
	KeepStamps func() bool
	// ForceGC lets a checkpoint run the garbage collector after a large transaction.
	ForceGC bool
	// Wrote, if set, is called with the bytes that each transaction wrote, including those of
	// compactions. It measures write amplification. It must not block.
	Wrote func(nbytes int64)

	// MaxMap limits the size of the memory map, and so of the file, in bytes. It must be a power of
	// two. The default is 1 GiB in 32-bit programs, and no limit in others.
	MaxMap int

	noSync bool // tests only
	lazy   bool // tests only: load no subjects on opening, and keep none in memory
	slice  int  // tests only: overrides sliceBytes, the size of a checkpoint's transactions
}

// eagerSubjects is the number of subjects up to which Open loads them all. With more, each is
// loaded on demand, and all summaries are verified in the background.
const eagerSubjects = 4096

// Store implements storage.Store on the file msgs.db of a directory.
type Store struct {
	*memtable.Table

	disk       *diskStore
	log        *slog.Logger
	compress   func() bool // Options.Compress
	keepStamps func() bool // Options.KeepStamps
	forceGC    bool        // Options.ForceGC
	noSync     bool        // tests only
	applied    atomic.Uint64
	draft      atomic.Bool // the file is still unsynced, under its temporary name; changes only while the mutex checkpoint is held
	draftLost  bool        // the file's first sync failed (see ErrDraftLost); guarded by the mutex checkpoint
	checkpoint sync.Mutex  // serialises checkpoints and other writes to the file
	// written holds the changes of the pending checkpoint if they are already in the file, but a
	// later step of that checkpoint failed. A retry then does not write them again. It is guarded
	// by the mutex checkpoint.
	written memtable.Frozen
	after   *writer // the last checkpoint, if it has left obsolete subject entries to delete

	audits   sync.WaitGroup
	auditing atomic.Bool // cleared to stop the background checks of the indexes

	compacting sync.Mutex // allows one compaction at a time
	compacted  atomic.Pointer[compacted]
	erased     erasures
	highWater  HighWaterMark // the high-water mark last written; guarded by the mutex checkpoint
	stale      *StaleError
}

var _ storage.Store = (*Store)(nil)

// Open opens the store in dir, and creates the store and dir if needed. It fails with:
//   - storage.ErrLocked if another process has the store open
//   - storage.ErrCorrupt if msgs.db is not a message store or too damaged to use
//   - a *StaleError, which wraps storage.ErrCorrupt, if the file is behind its high-water mark
//   - storage.ErrFailed if creating the store fails, unless the disk is full
//
// Open reads no messages, and at most a few thousand subject summaries.
func Open(dir string, o Options) (*Store, error) {
	if o.Log == nil {
		o.Log = slog.Default()
	}
	if o.Draft && canDraft(dir) {
		return openDraft(dir, o)
	}
	path := filepath.Join(dir, FileName)
	_, statErr := os.Stat(path)
	missing := errors.Is(statErr, fs.ErrNotExist)
	if missing { // sync the parent directory even if dir exists, because Options.Draft creates dir without a sync
		if err := errors.Join(vfs.OS.MkdirAll(dir), boltfile.SyncDir(filepath.Dir(dir))); err != nil {
			return nil, fmt.Errorf("open message store: %w", asFailed(err))
		}
	}
	if o.Inherited {
		for _, name := range []string{FileName, HighWaterFile} {
			if err := boltfile.Refresh(filepath.Join(dir, name)); err != nil {
				return nil, fmt.Errorf("open message store: %w", asFailed(err))
			}
		}
	}
	highWater, highWaterErr := ReadHighWaterMark(dir)
	switch {
	case highWaterErr == nil:
	case errors.Is(highWaterErr, fs.ErrNotExist):
		if err := createHighWater(dir); err != nil {
			return nil, fmt.Errorf("open message store: %w", asFailed(err))
		}
	case errors.Is(highWaterErr, storage.ErrCorrupt):
		o.Log.Error("A message store's floor file is damaged, so an outdated store cannot be detected.", "error", highWaterErr)
	default:
		return nil, fmt.Errorf("open message store: %w", highWaterErr)
	}
	if missing && highWaterErr == nil && o.WALOldest != 1 && !o.AcceptStale {
		// The file is gone, but the high-water mark shows that it held data. Fail, because creating
		// a new file would hide the loss.
		return nil, fmt.Errorf("open message store: %w", &StaleError{
			File: path, Missing: true, HighWater: highWater, Lost: storage.Span{First: highWater.First, Last: highWater.Last},
		})
	}
	if missing && errors.Is(highWaterErr, storage.ErrCorrupt) && o.WALOldest != 1 && !o.AcceptStale {
		return nil, fmt.Errorf("open message store: %s is gone: %w", path, highWaterErr)
	}
	var uid [16]byte
	_, _ = rand.Read(uid[:]) // never fails
	if missing && highWaterErr == nil {
		uid = highWater.Store
	}
	db, err := openFile(path, o.noSync, o.mapping(), layout(uid))
	if err != nil && missing {
		err = asFailed(err)
	}
	if err != nil {
		return nil, err
	}
	s := newStore(path, db, o)
	s.highWater = highWater
	if err = boltfile.CheckBranches(db); err == nil {
		err = s.load(o.lazy)
	}
	if errors.Is(err, errDamagedIndex) && !o.Strict {
		if err = s.rebuild(err); err == nil {
			s.Table = memtable.New(s.disk, path)
			err = s.load(o.lazy)
		}
	}
	if err == nil && o.Inherited {
		err = s.checkComplete(o.Strict)
	}
	if err == nil && highWaterErr == nil {
		err = s.checkHighWater(o, missing)
	}
	if err != nil {
		return nil, errors.Join(err, s.disk.close())
	}
	s.configureTable(o)
	if err := removeLeftovers(path); err != nil {
		s.log.Warn("The temporary file of an interrupted repair or compaction could not be removed.", "error", err)
	}
	for _, left := range []string{s.disk.freshPath(), s.disk.freshPath() + ".new"} {
		if err := boltfile.Remove(left); err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.log.Warn("The temporary file of an interrupted checkpoint could not be removed.", "file", left, "error", err)
		}
	}
	if st := s.State(); st.Subjects > eagerSubjects && !o.lazy {
		s.auditing.Store(true)
		s.audits.Go(s.audit)
	}
	if o.Strict && o.Inherited && s.State().Msgs > eagerPosts {
		s.auditing.Store(true)
		s.audits.Go(s.auditPosts)
	}
	return s, nil
}

// newStore returns a store on an open file. Its table is not loaded yet.
func newStore(path string, db *bbolt.DB, o Options) *Store {
	s := &Store{disk: newDiskStore(path, db), log: o.Log, compress: o.Compress, keepStamps: o.KeepStamps, forceGC: o.ForceGC, noSync: o.noSync}
	s.disk.wrote, s.disk.mapping = o.Wrote, o.mapping()
	if o.slice > 0 {
		s.disk.slice = o.slice
	}
	s.Table = memtable.New(s.disk, path)
	return s
}

// configureTable applies the options to the loaded table.
func (s *Store) configureTable(o Options) {
	if o.lazy {
		memtable.SetSubjectLimit(s.Table, 1)
	}
	if o.Strict {
		s.disk.strict = &strictness{report: o.Damaged}
		memtable.OnAnyDamage(s.Table, func(err error) { _ = s.disk.strict.note(err) })
	} else if o.Damaged != nil {
		memtable.OnDamage(s.Table, o.Damaged)
	}
}

// openFile opens the file at path. If it does not exist, init creates its contents; a nil init
// leaves it empty.
func openFile(path string, noSync bool, m mapping, init func(*bbolt.Tx) error) (*bbolt.DB, error) {
	o := boltOptions(lengthOf(path), m)
	o.NoSync = noSync
	db, err := boltfile.Open(path, o, init)
	if err != nil {
		return nil, err
	}
	db.AllocSize = allocSize
	return db, nil
}

// boltOptions returns the options for a file of that length.
func boltOptions(length int64, m mapping) bbolt.Options {
	mmap, limit := m.of(length), 0
	if m.limit > 0 {
		limit = mmap
	}
	return bbolt.Options{
		// Write the free list with every commit (8 bytes per free page). Otherwise opening would
		// have to walk the whole file.
		NoFreelistSync:  false,
		FreelistType:    bbolt.FreelistMapType,
		InitialMmapSize: mmap,
		MaxSize:         limit,
		NoStatistics:    true,
		PageSize:        pageSize,
	}
}

// layout returns a function that initialises the file of a new store with that identity.
func layout(uid [16]byte) func(tx *bbolt.Tx) error {
	return func(tx *bbolt.Tx) error {
		for _, b := range buckets {
			if _, err := tx.CreateBucket(b); err != nil {
				return err
			}
		}
		if err := putIdentity(tx, uid, version); err != nil {
			return err
		}
		b := tx.Bucket(bucketStore)
		v := make([]byte, overhead+8)
		_, _ = rand.Read(v[overhead:]) // never fails
		if err := b.Put(keyFile, newSealer(uid, bucketStore).finish(keyFile, v)); err != nil {
			return err
		}
		state := encodeState(0, storage.State{First: 1}, 1, nil)
		return b.Put(keyState, newSealer(uid, bucketStore).finish(keyState, state))
	}
}

// identitySeal seeds the identity's checksum with zeros. Other checksums use the store's identity,
// but a reader does not know that before it has read this value.
var identitySeal = newSealer([16]byte{}, bucketStore)

// putIdentity stores the identity, whose version stands for the whole file.
func putIdentity(tx *bbolt.Tx, uid [16]byte, version byte) error {
	v := append(make([]byte, overhead, overhead+identitySize), uid[:]...)
	v = append(v, cipherNone, 0, 0, 0, 0)
	return tx.Bucket(bucketStore).Put(keyIdentity, identitySeal.finishAs(version, keyIdentity, v))
}

// openIdentity verifies the stored identity v, and returns its content.
func openIdentity(v []byte) ([]byte, error) {
	c, err := identitySeal.open(keyIdentity, v)
	if errors.Is(err, errVersion) && v[0] > version && v[0] <= newestVersion {
		return v[overhead:], nil
	}
	return c, err
}

// load fills the memtable from the file. If lazy is set, it loads no subjects, even if there are
// only a few.
func (s *Store) load(lazy bool) error {
	ds := s.disk
	var subjects int
	err := ds.view(func(tx *bbolt.Tx) error {
		if err := ds.identify(tx); err != nil {
			return err
		}
		lsn, st, nextID, spans, err := ds.readState(tx)
		if err != nil {
			return err
		}
		s.applied.Store(uint64(lsn))
		stg, err := ds.readStaging(tx)
		if err != nil {
			return err
		}
		if stg.begun > stg.done {
			ds.cut.Store(st.Last + 1)
		}
		subjects = st.Subjects
		memtable.Restore(s.Table, st, nextID, spans)
		if err := s.loadPages(tx); err != nil {
			return err
		}
		if !memtable.Consistent(s.Table) {
			return ds.corruptIndex("index of deleted messages", fmt.Errorf("%w: it disagrees with the number of messages", errDamagedIndex))
		}
		return nil
	})
	if err == nil && subjects <= eagerSubjects && !lazy {
		if err = memtable.LoadSubjects(s.Table); errors.Is(err, storage.ErrCorrupt) && !errors.Is(err, errDamagedIndex) {
			err = fmt.Errorf("%w: %w", errDamagedIndex, err)
		}
	}
	if err != nil {
		return fmt.Errorf("open message store: %w", err)
	}
	return nil
}

// identify checks that the file is a message store, and reads its identity.
func (ds *diskStore) identify(tx *bbolt.Tx) error {
	for _, b := range buckets {
		if tx.Bucket(b) == nil {
			return &storage.CorruptError{File: ds.path, Reason: fmt.Sprintf("not a message store, it has no bucket %q", b)}
		}
	}
	c, err := openIdentity(tx.Bucket(bucketStore).Get(keyIdentity))
	switch {
	case errors.Is(err, errVersion):
		return ds.newer(tx.Bucket(bucketStore).Get(keyIdentity))
	case err != nil || len(c) != identitySize:
		return ds.corruptIndex("identity of the store", errors.Join(err, errLayout))
	case c[16] != cipherNone:
		return fmt.Errorf("%s: %w: its contents are encrypted, with cipher %d and key %d", ds.path, ErrFormat, c[16], binary.LittleEndian.Uint32(c[17:]))
	}
	ds.seals([16]byte(c))
	return nil
}

// newer returns the error for a file whose identity has an unknown version.
func (ds *diskStore) newer(identity []byte) error {
	return fmt.Errorf("%s: its layout is of version %d, this program knows version %d: %w", ds.path, identity[0], newestVersion, ErrFormat)
}

func (s *Store) loadPages(tx *bbolt.Tx) error {
	var first error
	pages, _ := s.disk.readPages(tx, func(_ []byte, err error) {
		if first == nil {
			first = s.disk.corruptIndex("index of deleted messages", fmt.Errorf("%w: %w", errDamagedIndex, err))
		}
	})
	for no, p := range pages {
		memtable.AddPage(s.Table, no, p)
	}
	return first
}

// Applied returns the LSN that the file reflects; see storage.Store.
func (s *Store) Applied() storage.LSN { return storage.LSN(s.applied.Load()) }

// KVs calls fn for the state machine's checkpointed key-value entries; see storage.Store.
func (s *Store) KVs(prefix string, fn func(key string, value []byte) error) error {
	if s.Closed() {
		return storage.ErrClosed
	}
	ds := s.disk
	var kvs []storage.KV
	err := ds.view(func(tx *bbolt.Tx) error {
		c := tx.Bucket(bucketKV).Cursor()
		for k, v := c.Seek([]byte(prefix)); bytes.HasPrefix(k, []byte(prefix)) && k != nil; k, v = c.Next() {
			content, _, err := ds.openKV(k, v)
			if err != nil {
				return ds.corruptIndex(fmt.Sprintf("state under key %q", k), err)
			}
			kvs = append(kvs, storage.KV{Key: string(k), Value: bytes.Clone(content)})
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("read %s: %w", ds.path, err)
	}
	// Call fn only after the transaction has ended, so that fn may call any method of the store.
	for _, kv := range kvs {
		if err := fn(kv.Key, kv.Value); err != nil {
			return err
		}
	}
	return nil
}

// Close releases the file without a checkpoint. It waits for a running checkpoint.
func (s *Store) Close() error {
	s.Table.Close()
	s.auditing.Store(false)
	s.audits.Wait()
	s.checkpoint.Lock()
	defer s.checkpoint.Unlock()
	if err := s.disk.close(); err != nil {
		return fmt.Errorf("close %s: %w", s.disk.path, err)
	}
	return nil
}

// Destroy closes the store and removes its files, and its directory if nothing
// else is in it.
func (s *Store) Destroy() error {
	if err := s.Close(); err != nil {
		return err
	}
	return destroyFiles(filepath.Dir(s.disk.path))
}

// destroyFiles removes the files of a closed store.
func destroyFiles(dir string) error {
	for _, name := range []string{HighWaterFile, FileName, FileName + boltfile.DraftSuffix} {
		if err := boltfile.Remove(filepath.Join(dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("destroy message store: %w", err)
		}
	}
	if boltfile.Remove(dir) == nil {
		dir = filepath.Dir(dir)
	}
	if err := boltfile.SyncDir(dir); err != nil {
		return fmt.Errorf("destroy message store: %w", err)
	}
	return nil
}
