// Package space knows the room on a store's file system. A full disk is a state, not a
// failure: what frees room goes on, and all else when there is some.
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

// What it takes to get out of a full disk is set aside beforehand: the log keeps segments
// for acknowledgements and deletions, and a file of no use, the ballast, is given up when
// a checkpoint, without which the log could not be shortened, finds no room. It is made
// again when there is room for it several times over.

const (
	ballastName = "ballast"
	// FirstBallast is its size until the streams have had messages of as much: it
	// makes room for what is not checkpointed.
	FirstBallast = 2 << 20
	maxBallast   = 32 << 20
	MinBallast   = 1 << 20
	// LowWater is what publishing leaves free on the file system: without any
	// room nothing could be made anew for what has been purged.
	LowWater = 2 << 20
	// Margin is the free room below which exports give up what they can spare.
	Margin = 16 << 20
	// ballastPart is which part of what is free the ballast takes at most.
	ballastPart = 16
	// Retry is how long what found no room waits before it is tried again.
	Retry = time.Second
	// ballastRetry is how often it is looked whether there is room for it again.
	ballastRetry = 15 * time.Second
)

// Options configure a Space. All but Capacity are required. Functions must not block.
type Options struct {
	FS              vfs.FS
	Dir             string
	Log             *slog.Logger
	Capacity        int64       // octets that files of streams may have in use; 0: any number
	Stored          func() bool // reports whether the store has had messages worth a large ballast
	WakeHousekeeper func()      // has the housekeeper look
	Retry           func()      // has everything that needs room tried again
	Closing         func() bool
	Fail            func(error)
}

// Space is the state of the room.
type Space struct {
	o Options

	LogFull atomic.Bool // the log has no room for another segment
	Full    atomic.Bool // a checkpoint, or the list of streams, found no room
	Short   atomic.Bool // less than Margin is free
	// Unsettled: what the log has lost could not be settled for want of room.
	Unsettled atomic.Bool
	Freed     atomic.Uint64 // how often it was found that there is room again
	FileBytes atomic.Int64  // in use of the files of streams; counted if there is a capacity
	FewFiles  atomic.Bool   // somebody could not open a file: others are to be closed
	Serving   atomic.Bool   // others can close files

	ballast  atomic.Int64
	mu       sync.Mutex
	since    time.Time // when it became full; zero: it is not
	err      error
	retry    *time.Timer
	reserved int64 // the sum of all claims
}

// New returns the state of a store's room: there is some.
func New(o Options) *Space { return &Space{o: o} }

// NoAddresses reports whether err says that a stream's file cannot be mapped into
// memory: it is intact, and it may be possible when others are closed or smaller.
func NoAddresses(err error) bool { return errors.Is(err, storage.ErrNoAddressSpace) }

// IsFull reports whether err is for want of room on the file system, or of
// addresses for what is on it. A failed sync is not: it must not be tried again.
func IsFull(err error) bool {
	return err != nil && !errors.Is(err, storage.ErrFailed) &&
		(vfs.IsNoSpace(err) || errors.Is(err, wal.ErrNoSpace) || errors.Is(err, berrors.ErrMaxSizeReached) || NoAddresses(err))
}

// Transient reports whether an intact file did not open for lack of descriptors, memory or room.
func Transient(err error) bool {
	return !errors.Is(err, storage.ErrFailed) && !errors.Is(err, storage.ErrCorrupt) &&
		(vfs.IsNoFiles(err) || vfs.IsNoSpace(err) || errors.Is(err, syscall.ENOMEM))
}

// OnLog is told by the log whether it has room for another segment.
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

// Lacks says that something found no room: the ballast is given up, and
// whatever it was is tried again soon.
func (s *Space) Lacks(err error) {
	s.Full.Store(true)
	if !NoAddresses(err) {
		s.dropBallast()
	}
	s.changed(err)
	s.Try()
}

// Free returns how many octets the file system has left.
func (s *Space) Free() (int64, error) { return s.o.FS.Free(s.o.Dir) }

// Tight says why no more may be published, nil if it may: what room there is is
// needed to make room.
func (s *Space) Tight() error {
	if free, err := s.o.FS.Free(s.o.Dir); err == nil && free < LowWater {
		return fmt.Errorf("%w: less than %d octets are left", syscall.ENOSPC, LowWater)
	}
	if most, used := s.o.Capacity, s.FileBytes.Load(); most > 0 && used > most {
		return fmt.Errorf("%w (the files of streams have %d MiB in use, of %d)", storage.ErrNoAddressSpace, used>>20, most>>20)
	}
	return nil
}

// Low says that no more may be published.
func (s *Space) Low(why error) {
	s.Full.Store(true)
	s.changed(why)
	s.Try()
}

// Try has everything that needs room tried again soon.
func (s *Space) Try() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.retry == nil {
		s.retry = time.AfterFunc(Retry, s.o.Retry)
		return
	}
	s.retry.Reset(Retry)
}

// Found says that what found no room before has found it.
func (s *Space) Found() {
	if s.Full.Load() {
		s.Full.Store(false)
		s.Again()
		s.changed(nil)
	}
}

// Again has the housekeeper try again what waits for room.
func (s *Space) Again() {
	s.Freed.Add(1)
	s.o.WakeHousekeeper()
}

// changed brings the state up to date, and tells of it in the log.
func (s *Space) changed(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	full := s.LogFull.Load() || s.Full.Load()
	switch {
	case full && s.since.IsZero():
		s.since, s.err = time.Now(), err
		s.o.Log.Error("the store is full: messages are refused until there is room, acknowledgements and deletions still work; "+
			"make room, or delete or purge streams. It goes on by itself", "directory", s.o.Dir, "err", err)
	case full && err != nil:
		s.err = err
	case !full && !s.since.IsZero():
		s.o.Log.Info("the store has room again", "directory", s.o.Dir, "full_for", time.Since(s.since).Round(time.Millisecond))
		s.since, s.err = time.Time{}, nil
	}
}

// Stats describes the room on the store's file system. Sizes are in octets.
type Stats struct {
	Full    bool      // messages are refused for want of room
	Since   time.Time // since when; zero if not
	Reason  string    // what found no room
	Free    int64     // what the file system says, -1 if it does not
	Ballast int64     // of the file that is given up when there is no room; 0 if there is none now
}

// Stats describes the room on the store's file system.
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

// MakeBallast makes the ballast, if there is none or but the first, and room enough.
func (s *Space) MakeBallast() {
	most := int64(maxBallast)
	if !s.o.Stored() {
		most = FirstBallast
	}
	had := s.ballast.Load()
	if had > FirstBallast || had > 0 && most == FirstBallast || s.Full.Load() || s.LogFull.Load() {
		return
	}
	if fi, err := s.o.FS.Stat(s.ballastPath()); err == nil && had == 0 && fi.Size() >= MinBallast {
		s.ballast.Store(fi.Size())
		return
	}
	free, err := s.o.FS.Free(s.o.Dir)
	size := min((free+had)/ballastPart, most) &^ 4095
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

// dropBallast gives the ballast up.
func (s *Space) dropBallast() {
	size := s.ballast.Swap(0)
	if err := s.o.FS.Remove(s.ballastPath()); err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			s.o.Log.Warn("the ballast cannot be removed", "err", err)
		}
		return
	}
	if err := s.o.FS.SyncDir(s.o.Dir); err != nil && !IsFull(err) { // which makes the room available
		s.o.Fail(fmt.Errorf("giving up the ballast: %w", err)) // the directory's other entries may be lost
		return
	}
	s.o.Log.Warn("the ballast was given up, so that the store can go on without room", "file", s.ballastPath(), "octets", size)
	time.AfterFunc(ballastRetry, s.o.WakeHousekeeper)
}

const (
	// filesWait is how long it is waited for others to close files if no more may be
	// open; then the store has failed.
	filesWait  = 10 * time.Second
	FilesRetry = 5 * time.Millisecond
)

// With runs fn, and once more without the ballast if there was no room. If too
// many files are open, or mapped, it is run again when others have been closed.
func (s *Space) With(fn func() error) error {
	err := fn()
	wait := filesWait
	if NoAddresses(err) {
		wait = Retry // a stream may do without, for a while
	}
	for begun := time.Now(); (vfs.IsNoFiles(err) || NoAddresses(err)) && s.Serving.Load() && !s.o.Closing() && time.Since(begun) < wait; err = fn() {
		s.FewFiles.Store(true)
		s.o.WakeHousekeeper()
		time.Sleep(FilesRetry)
	}
	if IsFull(err) && !NoAddresses(err) {
		if _, serr := s.o.FS.Stat(s.ballastPath()); serr == nil {
			s.dropBallast()
			err = fn()
		}
	}
	return err
}

// Ballast returns the size of the file that is given up when there is no room; 0 if there is none now.
func (s *Space) Ballast() int64 { return s.ballast.Load() }
