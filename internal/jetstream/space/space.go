// Package space tracks the free space on a store's file system. A full disk is a state, not a
// failure: operations that free space continue, and all others resume when there is space again.
package space

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	berrors "go.etcd.io/bbolt/errors"

	"petiole/storage"
	"petiole/storage/vfs"
	"petiole/storage/wal"
)

// The space needed to recover from a full disk is reserved in advance. The log keeps segments for
// acknowledgements and deletions. The ballast is an otherwise unused file that reserves space for
// checkpoints, without which the log cannot shrink. It is removed when a checkpoint finds the disk
// full, and recreated when several times its size is free.

const (
	ballastName = "ballast"
	// FirstBallast is the initial size of the ballast, the file that reserves disk space for
	// checkpoints. The ballast keeps this size until the streams have stored that many bytes of
	// messages, because it only has to cover data that is not checkpointed yet.
	FirstBallast = 2 << 20
	maxBallast   = 32 << 20
	MinBallast   = 1 << 20
	// LowWater is the disk space that publishing must leave free. Without that space, a purge could
	// not be checkpointed.
	LowWater = 2 << 20
	// Margin is the free disk space below which the engine starts to evict messages that exports
	// can do without, such as those that the hub already has.
	Margin = 16 << 20
	// The ballast, a file that reserves disk space, takes at most 1/ballastPart of the free space.
	ballastPart = 16
	// Retry is the delay before work that found the disk full is retried.
	Retry = time.Second
	// ballastRetry is how long after the removal of the ballast, the file that reserves disk space,
	// the housekeeper tries to recreate it.
	ballastRetry = 15 * time.Second
)

// Options configure a Space. All fields are required except Capacity and Shrinkable. The functions must not block.
type Options struct {
	FS       vfs.FS
	Dir      string
	Log      *slog.Logger
	Capacity int64        // limit of the bytes in use in all streams' files; 0: no limit
	Stored   func() bool  // reports whether the streams have stored enough messages that the disk reserve should grow beyond FirstBallast
	Used     func() int64 // returns the bytes of messages in the streams' files
	// Shrinkable reports whether a purge, a deletion or an import could free a large file. That needs a
	// little room, so the last MinBallast of the ballast then stay for [Space.Provide] and [Space.Lend].
	Shrinkable      func() bool
	WakeHousekeeper func()
	Retry           func() // retries all work that needs disk space
	Closing         func() bool
	Fail            func(error)
}

// Space tracks whether the store's disk is full.
type Space struct {
	o Options

	LogFull atomic.Bool // the log has no space for another segment
	Full    atomic.Bool // a checkpoint or a catalog save found the disk full
	Short   atomic.Bool // less space than Margin is available
	// Exhausted is set if the disk is Full even for the streams that may use the MQTT margin.
	Exhausted atomic.Bool
	// Unsettled is set if the log was too full to take a Skip record. Such a record keeps a stream
	// from reusing the sequences of lost log records, and must be written before the stream takes
	// messages.
	Unsettled atomic.Bool
	Freed     atomic.Uint64 // the number of times that space has become available again
	FileBytes atomic.Int64  // bytes in use in the streams' files; counted only with a Capacity
	FewFiles  atomic.Bool   // a file could not be opened, so the evictor should close others
	Serving   atomic.Bool   // recovery is over, so the goroutine that closes idle files (the evictor) is running

	keepsMargin atomic.Bool
	size        atomic.Int64 // see Available

	ballast  atomic.Int64
	mu       sync.Mutex
	since    time.Time // when the disk became full; zero if it is not full
	err      error
	retry    *time.Timer
	reserved int64 // the bytes of disk space that are reserved for all incoming snapshots together
}

// New returns a Space that assumes that the disk is not full.
func New(o Options) *Space { return &Space{o: o} }

// NoAddresses reports whether err means that a stream's file cannot be mapped into memory. The file
// is intact, and mapping may succeed when other files are closed or smaller.
func NoAddresses(err error) bool { return errors.Is(err, storage.ErrNoAddressSpace) }

// IsFull reports whether err is caused by a lack of disk space, or of address space to map files.
// It is false for a failed sync, which must not be retried.
func IsFull(err error) bool {
	return err != nil && !errors.Is(err, storage.ErrFailed) &&
		(vfs.IsNoSpace(err) || errors.Is(err, wal.ErrNoSpace) || errors.Is(err, berrors.ErrMaxSizeReached) || NoAddresses(err))
}

// Transient reports whether an intact file did not open for lack of descriptors, memory or disk
// space.
func Transient(err error) bool {
	return !errors.Is(err, storage.ErrFailed) && !errors.Is(err, storage.ErrCorrupt) &&
		(vfs.IsNoFiles(err) || vfs.IsNoSpace(err) || errors.Is(err, syscall.ENOMEM))
}

// OnLog is called by the write-ahead log when it runs out of disk space or has space again. full is
// set if the log has no space for another segment.
func (s *Space) OnLog(full bool) {
	s.LogFull.Store(full)
	if !full {
		s.Again()
	}
	var err error
	if full {
		err = wal.ErrNoSpace
	}
	s.changed(err)
	s.o.Retry()
}

// Lacks records that a write found the disk full. It frees the reserved disk space (the ballast
// file) and schedules a retry.
func (s *Space) Lacks(err error) {
	s.Exhausted.Store(true)
	s.Full.Store(true)
	if !NoAddresses(err) {
		s.spendBallast()
	}
	s.changed(err)
	s.Try()
}

// Free returns the number of free bytes on the file system.
func (s *Space) Free() (int64, error) { return s.o.FS.Free(s.o.Dir) }

// Tight returns an error if publishing must stop because the disk is nearly full. The remaining
// space is needed to checkpoint purges and deletions.
func (s *Space) Tight() error {
	if err := s.exhausted(); err != nil || !s.keepsMargin.Load() {
		return err
	}
	if free, err := s.Available(); err == nil && free < LowWater {
		return fmt.Errorf("%w: the remaining space is kept for MQTT sessions and retained messages", syscall.ENOSPC)
	}
	return nil
}

// exhausted is [Space.Tight] for the streams that may use the MQTT margin.
func (s *Space) exhausted() error {
	if free, err := s.o.FS.Free(s.o.Dir); err == nil && free < LowWater {
		return fmt.Errorf("%w: less than %d bytes are left", syscall.ENOSPC, LowWater)
	}
	if most, used := s.o.Capacity, s.FileBytes.Load(); most > 0 && used > most {
		return fmt.Errorf("%w (the files of streams have %d MiB in use, of %d)", storage.ErrNoAddressSpace, used>>20, most>>20)
	}
	return nil
}

// Low stops publishing because the disk is nearly full. Unlike Lacks, it does not delete the file
// that reserves disk space. The argument why is the error that Tight returned.
func (s *Space) Low(why error) {
	s.Exhausted.Store(!s.keepsMargin.Load() || s.exhausted() != nil)
	s.Full.Store(true)
	s.changed(why)
	s.Try()
}

// Try schedules a retry of all work that needs disk space.
func (s *Space) Try() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.retry == nil {
		s.retry = time.AfterFunc(Retry, s.o.Retry)
		return
	}
	s.retry.Reset(Retry)
}

// Found records that the disk has space again: the work that had failed for lack of space has
// succeeded.
func (s *Space) Found() {
	if s.Full.Load() {
		s.Full.Store(false)
		s.Exhausted.Store(false)
		s.Again()
		s.changed(nil)
	}
}

// Again wakes the housekeeper to retry the work that waits for disk space.
func (s *Space) Again() {
	s.Freed.Add(1)
	s.o.WakeHousekeeper()
}

// changed updates the record of whether and since when the disk is full. It logs a message when the
// disk becomes full or has space again.
func (s *Space) changed(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	full := s.LogFull.Load() || s.Full.Load()
	switch {
	case full && s.since.IsZero():
		s.since, s.err = time.Now(), err
		s.o.Log.Error("the store is full: messages are refused until there is room, acknowledgements and deletions still work; "+
			"make room, delete a stream, or purge most of one. Publishing resumes automatically", "directory", s.o.Dir, "err", err)
	case full && err != nil:
		s.err = err
	case !full && !s.since.IsZero():
		s.o.Log.Info("the store has room again", "directory", s.o.Dir, "full_for", time.Since(s.since).Round(time.Millisecond))
		s.since, s.err = time.Time{}, nil
	}
}

// Stats describes the free space on the store's file system. Sizes are in bytes.
type Stats struct {
	Full    bool      // messages are refused for lack of space
	Since   time.Time // when the disk became full; zero if it is not full
	Reason  string    // the error of the operation that lacked space
	Free    int64     // free space as the file system reports it; -1 if unknown
	Ballast int64     // size of the file that reserves disk space for checkpoints; 0 if there is none
}

// Stats describes the free space on the store's file system.
func (s *Space) Stats() Stats {
	s.mu.Lock()
	st := Stats{Full: !s.since.IsZero(), Since: s.since, Ballast: s.ballast.Load(), Free: -1}
	if s.err != nil {
		st.Reason = s.err.Error()
	}
	s.mu.Unlock()
	if free, err := s.o.FS.Free(s.o.Dir); err == nil {
		st.Free = free
	}
	return st
}

func (s *Space) ballastPath() string { return filepath.Join(s.o.Dir, ballastName) }

// MakeBallast creates the file that reserves disk space for checkpoints, or grows it beyond
// FirstBallast, if there is enough free space.
func (s *Space) MakeBallast() {
	most := int64(maxBallast)
	if !s.o.Stored() {
		most = FirstBallast
	}
	had := s.ballast.Load()
	if had > FirstBallast || had >= MinBallast && most == FirstBallast || s.Full.Load() || s.LogFull.Load() {
		return
	}
	if fi, err := s.o.FS.Stat(s.ballastPath()); err == nil && had == 0 && fi.Size() >= MinBallast {
		s.ballast.Store(fi.Size())
		return
	}
	free, err := s.o.FS.Free(s.o.Dir)
	size := min((free+had)/ballastPart, most) &^ 4095
	if size < MinBallast && free >= 2*LowWater && s.shrinkable() { // the disk may soon be full again
		size = MinBallast
	}
	if err != nil || size < MinBallast || size <= had {
		return
	}
	if err := s.preallocate(s.ballastPath(), size); err != nil {
		s.o.Log.Debug("no ballast", "err", err)
		s.ballast.Store(0)
		_ = s.o.FS.Remove(s.ballastPath())
		return
	}
	s.ballast.Store(size)
}

func (s *Space) preallocate(path string, size int64) error {
	f, err := s.o.FS.Open(path, true)
	if err != nil {
		return err
	}
	return errors.Join(f.Preallocate(size), f.Close())
}

// Provide reports whether n bytes are free for work that will free more. It removes the ballast if
// that makes the difference.
func (s *Space) Provide(n int64) bool {
	if free, err := s.Free(); err != nil || free >= n {
		return true
	}
	if !s.CanProvide(n) {
		return false
	}
	s.dropBallast()
	return true
}

// CanProvide reports whether Provide would succeed, and leaves the ballast.
func (s *Space) CanProvide(n int64) bool {
	free, err := s.Free()
	if fi, serr := s.o.FS.Stat(s.ballastPath()); serr == nil {
		free += fi.Size()
	}
	return err != nil || free >= n
}

// Lend shortens the ballast for a small write that may lead to more room, and reports whether it has.
// It leaves enough for an empty stream's file.
func (s *Space) Lend() bool {
	const part = MinBallast / 8
	fi, err := s.o.FS.Stat(s.ballastPath())
	return err == nil && fi.Size()-part >= MinBallast/2 && s.shortenBallast(fi.Size(), fi.Size()-part) == nil
}

func (s *Space) shrinkable() bool { return s.o.Shrinkable != nil && s.o.Shrinkable() }

// spendBallast frees the ballast's space, except for what [Options.Shrinkable] asks to keep.
func (s *Space) spendBallast() {
	if !s.shrinkable() {
		s.dropBallast()
		return
	}
	fi, err := s.o.FS.Stat(s.ballastPath())
	if err != nil || fi.Size() <= MinBallast {
		return
	}
	if s.shortenBallast(fi.Size(), MinBallast) != nil {
		s.dropBallast()
	}
}

func (s *Space) shortenBallast(from, to int64) error {
	f, err := s.o.FS.Open(s.ballastPath(), false)
	if err != nil {
		return err
	}
	if err := errors.Join(f.Truncate(to), f.Close()); err != nil {
		return err
	}
	s.ballast.Store(to)
	s.o.Log.Warn("the disk is full: the ballast file was shortened to free its reserved space", "file", s.ballastPath(), "bytes", from-to)
	time.AfterFunc(ballastRetry, s.o.WakeHousekeeper)
	return nil
}

// dropBallast deletes the file that reserves disk space, so that checkpoints can use that space.
func (s *Space) dropBallast() {
	size := s.ballast.Swap(0)
	if err := s.o.FS.Remove(s.ballastPath()); err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			s.o.Log.Warn("the ballast cannot be removed", "err", err)
		}
		return
	}
	if err := s.o.FS.SyncDir(s.o.Dir); err != nil && !IsFull(err) { // sync the directory, because the deleted file's space becomes available only then
		s.o.Fail(fmt.Errorf("giving up the ballast: %w", err)) // a failed sync is fatal, because the directory's other entries may be lost
		return
	}
	s.o.Log.Warn("the disk is full: the ballast file was removed to free its reserved space", "file", s.ballastPath(), "bytes", size)
	time.AfterFunc(ballastRetry, s.o.WakeHousekeeper)
}

const (
	// filesWait is how long the method With keeps retrying while no file descriptor is free. After
	// that it returns the error.
	filesWait  = 10 * time.Second
	FilesRetry = 5 * time.Millisecond
)

// With calls fn. If the disk is full, it frees the reserved disk space and calls fn once more. If that
// fails too, the store counts as full. If too many files are open or mapped, it retries while the
// evictor closes others.
func (s *Space) With(fn func() error) error {
	err := fn()
	wait := filesWait
	if NoAddresses(err) {
		wait = Retry // give up sooner on a lack of address space: the stream can go offline and wait there
	}
	for begun := time.Now(); (vfs.IsNoFiles(err) || NoAddresses(err)) && s.Serving.Load() && !s.o.Closing() && time.Since(begun) < wait; err = fn() {
		s.FewFiles.Store(true)
		s.o.WakeHousekeeper()
		time.Sleep(FilesRetry)
	}
	if IsFull(err) && !NoAddresses(err) {
		if _, serr := s.o.FS.Stat(s.ballastPath()); serr == nil {
			s.spendBallast()
			err = fn()
		}
	}
	if IsFull(err) && !NoAddresses(err) && s.Serving.Load() { // no checkpoint may follow that would notice it
		if why := s.Tight(); why != nil {
			s.Low(why)
		}
	}
	return err
}

// Ballast returns the size of the file that reserves disk space for checkpoints, or 0 if there is
// none.
func (s *Space) Ballast() int64 { return s.ballast.Load() }
