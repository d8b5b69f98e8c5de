// Package filestore opens the files of streams on demand, and closes them when they are idle.
package filestore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"petiole/storage"
	"petiole/storage/msgstore"
	"petiole/storage/vfs"
)

// Backing is the store that a [Store] opens: a msgstore.Store, or a fake in tests.
type Backing interface{ storage.Store }

// Store is a storage.Store whose file is open only while it is in use. An idle stream needs no
// descriptor, memory map or subject index:
//
//	closed ──any use but State, Applied, TableBytes──► open
//	   ▲                                                │
//	   └──────── Rest: unused, all checkpointed ────────┘
//
// Closing the file discards the memtable, so the caller of [Store.Rest] must ensure that everything
// is checkpointed.
type Store struct {
	o            Options
	openedBefore bool                  // this process has opened the files before
	firstDamage  atomic.Pointer[error] // the first damage found; nil if none
	bytes        atomic.Int64          // bytes in use in the file; included in Options.Total

	repairs atomic.Uint64

	// refs is the number of current users of the file. While the file is closed, closedBias is
	// subtracted, which makes refs negative. The field used is the time of the last use, according
	// to Options.Now.
	refs atomic.Int64
	used atomic.Int64

	mu      sync.Mutex // serializes opening and closing
	st      Backing    // the open store, which may be used only between Acquire and Release; nil while the file is closed
	closed  bool       // Close has been called
	state   atomic.Pointer[storage.State]
	applied atomic.Uint64
}

// Options configure a Store. All function fields are required except Unopened.
type Options struct {
	Dir    string
	FS     vfs.FS
	Create bool // the file may not exist yet
	Draft  bool // with Create: put off syncing the new file; see msgstore.Options.Draft
	Accept bool // open the file even if it is older than expected, as after a restore from a backup
	Open   func(dir string, o msgstore.Options) (Backing, error)
	// WithRoom calls fn. If the disk was full, it frees space and calls fn again.
	WithRoom func(fn func() error) error
	Now      func() int64 // a coarse clock, for UsedAt
	Budget   *Budget      // counts and bounds the open files
	// Damaged is called with the sequence of a damaged message, or 0 if the damage is not confined
	// to one message. It must not block or call the store.
	Damaged func(f *Store, seq uint64, err error)
	Stored  func(size uint64) // is called with the size of each appended message
	Total   *atomic.Int64     // sums the bytes in use in all streams' files; may be nil
	// Unopened is called when the file fails to open. It must not block or call the store.
	Unopened func(err error)
}

// New returns a store whose file is closed.
func New(o Options) *Store {
	f := &Store{o: o}
	f.state.Store(&storage.State{First: 1})
	f.refs.Store(-closedBias)
	return f
}

// UsedAt returns when the file was last used, by Options.Now.
func (f *Store) UsedAt() int64 { return f.used.Load() }

// Damage returns the first damage found, or nil.
func (f *Store) Damage() error {
	if err := f.firstDamage.Load(); err != nil {
		return *err
	}
	return nil
}

// Report reports damage to the file that was found outside the Store's methods.
func (f *Store) Report(err error) { f.damaged(0, err) }

func (f *Store) damaged(seq uint64, err error) {
	f.firstDamage.CompareAndSwap(nil, &err)
	f.o.Damaged(f, seq, err)
}

// closedBias is subtracted from refs while the file is closed.
const closedBias = int64(1) << 40

// Acquire opens the file if necessary and returns it. The file stays open until Release.
func (f *Store) Acquire() (Backing, error) {
	if f.refs.Add(1) <= 0 {
		f.refs.Add(-1)
		if err := f.ensureOpen(); err != nil {
			return nil, err
		}
	}
	if now := f.o.Now(); f.used.Load() != now {
		f.used.Store(now)
	}
	return f.st, nil
}

// ensureOpen opens the file if necessary, and takes a reference.
func (f *Store) ensureOpen() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return storage.ErrClosed
	}
	if f.st != nil {
		f.refs.Add(1)
		return nil
	}
	o := msgstore.Options{AcceptStale: f.o.Accept, Inherited: !f.openedBefore, Damaged: func(err error) { f.damaged(0, err) }}
	if f.o.Create {
		o.WALOldest = 1 // the stream is new, so the log still has all of its records
		o.Draft = f.o.Draft
	} else if _, err := os.Stat(filepath.Join(f.o.Dir, msgstore.FileName)); errors.Is(err, fs.ErrNotExist) {
		if _, err := msgstore.ReadHighWaterMark(f.o.Dir); errors.Is(err, fs.ErrNotExist) {
			// Report the missing file as damage. Opening would create an empty store, and the loss
			// would go unnoticed.
			return f.checkDamage(&storage.CorruptError{File: filepath.Join(f.o.Dir, msgstore.FileName), Reason: "the file is gone"})
		}
	}
	// Each attempt waits until the limit on open files allows it, so that a retry does not take a
	// descriptor that the evictor needs.
	err := f.o.WithRoom(func() error { return f.open(o) })
	if err != nil && f.o.Unopened != nil {
		f.o.Unopened(err)
	}
	return f.checkDamage(err)
}

// open opens the file and takes a reference. The caller holds mu.
func (f *Store) open(o msgstore.Options) error {
	defer f.o.Budget.Reserve()()
	st, err := f.o.Open(f.o.Dir, o)
	if err != nil {
		return err
	}
	f.st, f.o.Create, f.o.Accept, f.openedBefore = st, false, false, true
	f.refs.Add(closedBias + 1)
	f.o.Budget.count(1)
	f.measure(st)
	return nil
}

// measure updates Options.Total with the bytes in use in the file.
func (f *Store) measure(st Backing) {
	if m, ok := st.(*msgstore.Store); ok && f.o.Total != nil {
		if w, err := m.Waste(); err == nil {
			f.o.Total.Add(w.Used - f.bytes.Swap(w.Used))
		}
	}
}

func (f *Store) Release() { f.refs.Add(-1) }

// IsOpen reports whether the file is open.
func (f *Store) IsOpen() bool { return f.refs.Load() >= 0 }

// Rest closes the file if it is open and unused, and reports whether it did. The caller must ensure
// that the memtable has no unsaved changes.
func (f *Store) Rest() (bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.st == nil || f.refs.Load() != 0 {
		return false, nil
	}
	f.remember() // fill the cache first: State and Applied may read it as soon as refs is negative
	if !f.refs.CompareAndSwap(0, -closedBias) {
		return false, nil
	}
	f.remember()
	err := f.st.Close()
	f.st = nil
	f.o.Budget.count(-1)
	return true, err
}

// remember caches the values that State and Applied return while the file is closed.
func (f *Store) remember() {
	st := f.st.State()
	f.state.Store(&st)
	f.applied.Store(uint64(f.st.Applied()))
}

// checkDamage returns err. If err indicates damage, checkDamage also reports it to Options.Damaged.
func (f *Store) checkDamage(err error) error {
	if err == nil || !errors.Is(err, storage.ErrCorrupt) {
		return err
	}
	err = &damageError{err, f.repairs.Load()}
	seq, _ := storage.Damaged(err)
	f.damaged(seq, err)
	return err
}

// damageError wraps an error about damage, and records how often the file had been repaired when
// the error occurred. Outdated uses that number to tell whether a repair has happened since.
type damageError struct {
	error
	repairs uint64
}

func (e *damageError) Unwrap() error { return e.error }

// Repaired marks all damage found so far as outdated.
func (f *Store) Repaired() { f.repairs.Add(1) }

// Outdated reports whether the file has been repaired since a method of the Store returned err.
func (f *Store) Outdated(err error) bool {
	e, ok := errors.AsType[*damageError](err)
	return ok && e.repairs != f.repairs.Load()
}

// With runs fn on the open file.
func (f *Store) With(fn func(Backing) error) error {
	st, err := f.Acquire()
	if err != nil {
		return err
	}
	defer f.Release()
	return f.checkDamage(fn(st))
}

// State implements storage.Store; it does not open the file.
func (f *Store) State() storage.State {
	if f.refs.Add(1) <= 0 {
		f.refs.Add(-1)
		return *f.state.Load()
	}
	defer f.refs.Add(-1)
	return f.st.State()
}

// Applied implements storage.Store; it does not open the file.
func (f *Store) Applied() storage.LSN {
	if f.refs.Add(1) <= 0 {
		f.refs.Add(-1)
		return storage.LSN(f.applied.Load())
	}
	defer f.refs.Add(-1)
	return f.st.Applied()
}

// TableBytes implements storage.Store; it does not open the file.
func (f *Store) TableBytes() int64 {
	if f.refs.Add(1) <= 0 {
		f.refs.Add(-1)
		return 0
	}
	defer f.refs.Add(-1)
	return f.st.TableBytes()
}

// Append implements storage.Store.
func (f *Store) Append(m storage.Message) (uint64, error) {
	st, err := f.Acquire()
	if err != nil {
		return 0, err
	}
	defer f.Release()
	f.o.Stored(m.Size())
	return st.Append(m)
}

// AppendAll implements storage.Store.
func (f *Store) AppendAll(msgs []storage.Message) error {
	var size uint64
	for i := range msgs {
		size += msgs[i].Size()
	}
	return f.With(func(st Backing) error {
		f.o.Stored(size)
		return st.AppendAll(msgs)
	})
}

// Skip implements storage.Store.
func (f *Store) Skip(seq uint64) error {
	return f.With(func(st Backing) error { return st.Skip(seq) })
}

// Load implements storage.Store.
func (f *Store) Load(seq uint64) (m storage.Message, err error) {
	st, err := f.Acquire()
	if err != nil {
		return m, err
	}
	defer f.Release()
	m, err = st.Load(seq)
	return m, f.checkDamage(err)
}

// LoadNext implements storage.Store.
func (f *Store) LoadNext(filter storage.Filter, seq uint64) (m storage.Message, err error) {
	st, err := f.Acquire()
	if err != nil {
		return m, err
	}
	defer f.Release()
	m, err = st.LoadNext(filter, seq)
	return m, f.checkDamage(err)
}

// TryNext implements storage.Store.
func (f *Store) TryNext(filter storage.Filter, seq uint64) (m storage.Message, err error) {
	st, err := f.Acquire()
	if err != nil {
		return m, err
	}
	defer f.Release()
	m, err = st.TryNext(filter, seq)
	return m, f.checkDamage(err)
}

// LoadLast implements storage.Store.
func (f *Store) LoadLast(pattern string, max uint64) (m storage.Message, err error) {
	st, err := f.Acquire()
	if err != nil {
		return m, err
	}
	defer f.Release()
	m, err = st.LoadLast(pattern, max)
	return m, f.checkDamage(err)
}

// Range implements storage.Store.
func (f *Store) Range(seq uint64, fn func(storage.Message) bool) error {
	return f.With(func(st Backing) error { return st.Range(seq, fn) })
}

// Scan implements storage.Store.
func (f *Store) Scan(seq uint64, fn func(storage.Message) bool) error {
	return f.With(func(st Backing) error { return st.Scan(seq, fn) })
}

// Subject implements storage.Store.
func (f *Store) Subject(subject string) (s storage.SubjectState, ok bool) {
	st, err := f.Acquire()
	if err != nil {
		return s, false
	}
	defer f.Release()
	return st.Subject(subject)
}

// Subjects implements storage.Store.
func (f *Store) Subjects(pattern string, fn func(subject string, s storage.SubjectState) bool) {
	if st, err := f.Acquire(); err == nil {
		defer f.Release()
		st.Subjects(pattern, fn)
	}
}

// NumPending implements storage.Store.
func (f *Store) NumPending(filter storage.Filter, seq uint64) uint64 {
	switch s := f.State(); {
	case s.Last < seq:
		return 0
	case s.Deleted == 0 && len(filter.Patterns) == 0: // answer from the cached state, so that a closed file need not be opened
		return min(s.Last-max(seq, 1)+1, s.Msgs)
	}
	st, err := f.Acquire()
	if err != nil {
		return 0
	}
	defer f.Release()
	return st.NumPending(filter, seq)
}

// CountsQuickly implements storage.Store.
func (f *Store) CountsQuickly(filter storage.Filter, seq uint64) bool {
	st, err := f.Acquire()
	if err != nil {
		return true
	}
	defer f.Release()
	return st.CountsQuickly(filter, seq)
}

// Count implements storage.Store. Like NumPending, it finds nothing in a file that does not open.
func (f *Store) Count(ctx context.Context, filter storage.Filter, seq uint64) func() (uint64, bool) {
	st, err := f.Acquire()
	if err != nil {
		return func() (uint64, bool) { return 0, true }
	}
	finish := st.Count(ctx, filter, seq)
	return func() (uint64, bool) {
		defer f.Release()
		return finish()
	}
}

// NumIn implements storage.Store.
func (f *Store) NumIn(filter storage.Filter, spans []storage.Span) uint64 {
	if len(spans) == 0 {
		return 0
	}
	st, err := f.Acquire()
	if err != nil {
		return 0
	}
	defer f.Release()
	return st.NumIn(filter, spans)
}

// Gaps implements storage.Store.
func (f *Store) Gaps(from, to uint64) []storage.Span {
	if f.State().Deleted == 0 {
		return nil
	}
	st, err := f.Acquire()
	if err != nil {
		return nil
	}
	defer f.Release()
	return st.Gaps(from, to)
}

// SeqAtTime implements storage.Store. If the file does not open, it returns the first sequence, as
// if no message were older than t.
func (f *Store) SeqAtTime(t int64) uint64 {
	st, err := f.Acquire()
	if err != nil {
		return f.State().First
	}
	defer f.Release()
	return st.SeqAtTime(t)
}

// Has implements storage.Store. If the file does not open, it assumes that the message exists.
func (f *Store) Has(seq uint64) bool {
	if !f.IsOpen() {
		if s := f.State(); s.Msgs > 0 && s.Deleted == 0 {
			return s.First <= seq && seq <= s.Last
		}
	}
	st, err := f.Acquire()
	if err != nil {
		return true
	}
	defer f.Release()
	return st.Has(seq)
}

// Remove implements storage.Store.
func (f *Store) Remove(seq uint64) (n uint64, err error) {
	st, err := f.Acquire()
	if err != nil {
		return 0, err
	}
	defer f.Release()
	n, err = st.Remove(seq)
	return n, f.checkDamage(err)
}

// Purge implements storage.Store.
func (f *Store) Purge(pattern string, upto, keep uint64) (n uint64, err error) {
	st, err := f.Acquire()
	if err != nil {
		return 0, err
	}
	defer f.Release()
	n, err = st.Purge(pattern, upto, keep)
	return n, f.checkDamage(err)
}

// Trim implements storage.Store.
func (f *Store) Trim(subject string, upto, n uint64) (removed uint64, err error) {
	st, err := f.Acquire()
	if err != nil {
		return 0, err
	}
	defer f.Release()
	removed, err = st.Trim(subject, upto, n)
	return removed, f.checkDamage(err)
}

// Freeze implements storage.Store.
func (f *Store) Freeze(lsn storage.LSN, kvs []storage.KV) bool {
	st, err := f.Acquire()
	if err != nil {
		return false
	}
	defer f.Release()
	return st.Freeze(lsn, kvs)
}

// Checkpoint implements storage.Store.
func (f *Store) Checkpoint() error {
	return f.With(func(st Backing) error {
		defer f.measure(st)
		return st.Checkpoint()
	})
}

// KVs implements storage.Store.
func (f *Store) KVs(prefix string, fn func(key string, value []byte) error) error {
	return f.With(func(st Backing) error { return st.KVs(prefix, fn) })
}

// Close implements storage.Store.
func (f *Store) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return nil
	}
	f.closed = true
	if n := f.bytes.Swap(0); f.o.Total != nil {
		f.o.Total.Add(-n)
	}
	if f.st == nil {
		return nil
	}
	f.remember()
	f.refs.Add(-closedBias) // current users get storage.ErrClosed
	defer f.o.Budget.count(-1)
	return f.st.Close()
}

// Destroy implements storage.Store. It removes the store's whole directory.
func (f *Store) Destroy() error {
	if err := f.Close(); err != nil {
		return err
	}
	return RemoveDir(f.o.FS, f.o.Dir)
}

// Maintainable is a Backing that supports background maintenance. A fake in tests need not
// implement it.
type Maintainable interface {
	Backing
	Install() error
	Ship(ctx context.Context, conn io.ReadWriter, settings []byte) (storage.LSN, error)
	Waste() (msgstore.Waste, error)
	Reclaim(free int64) error
	Displaced(incoming, free int64) (int64, error)
	Compact(ctx context.Context, o msgstore.CompactOptions) (msgstore.CompactReport, error)
	Release(enough func() bool) error
	Erase(seqs []uint64, pace func(bytes int) error) error
	Scrub(ctx context.Context, bytesPerSecond int, report func(error)) (msgstore.ScrubReport, error)
	Repair(ctx context.Context, alone func(step func() error) error) (msgstore.RepairReport, error)
}

var _ Maintainable = (*msgstore.Store)(nil)

// Peek calls fn if the file is open. It does not update the time of last use.
func (f *Store) Peek(fn func(Maintainable) error) error {
	if f.refs.Add(1) <= 0 {
		f.refs.Add(-1)
		return nil
	}
	defer f.refs.Add(-1)
	t, ok := f.st.(Maintainable)
	if !ok {
		return nil
	}
	return fn(t)
}

// Install makes a new stream's file permanent, if it is open and has never been synced. If the new
// file turns out to be lost, Install reports that to Options.Damaged.
func (f *Store) Install() error { return f.checkDamage(f.Peek(Maintainable.Install)) }

// RemoveDir durably removes a directory and its contents. A missing directory is not an error.
func RemoveDir(fsys vfs.FS, dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	// Remove the message file first, so that after a crash the remaining files are not mistaken for
	// a store.
	slices.SortFunc(entries, func(a, b fs.DirEntry) int {
		switch {
		case a.Name() == msgstore.FileName:
			return -1
		case b.Name() == msgstore.FileName:
			return 1
		}
		return 0
	})
	for _, f := range entries {
		path := filepath.Join(dir, f.Name())
		if f.IsDir() {
			err = RemoveDir(fsys, path)
		} else {
			vfs.BeginChange(vfs.Unlink, path)
			err = fsys.Remove(path)
			vfs.EndChange(path)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := fsys.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := fsys.SyncDir(filepath.Dir(dir)); err != nil {
		return fmt.Errorf("%w: %w", storage.ErrFailed, err) // fatal, like any failed sync
	}
	return nil
}
