package wal

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"petiole/storage"
	"petiole/storage/vfs"
)

// Space for a record is reserved before the record is accepted. Append plans the record's segment
// and offset, and takes a preallocated file if needed. So a full disk refuses records, but never
// fails the write of an accepted one. A goroutine allocates files ahead of need.

const (
	// allocRetry is the delay before allocation is retried on a full disk.
	allocRetry = time.Second
	// nameRetry is the delay before a rename or write of an allocated file is retried on a full
	// disk.
	nameRetry = 100 * time.Millisecond
	// firstSegment is the initial segment size, which is enough for most logs. If a segment fills
	// within shortLife, the next ones are larger, up to Options.SegmentSize.
	firstSegment = 2 << 20
	shortLife    = 10 * time.Second
	// On small disks a segment takes at most 1/freeShare of the free space. That rule never makes a
	// segment smaller than minAutoSegment bytes, although Options.SegmentSize can.
	minAutoSegment = 1 << 20
	freeShare      = 32
	// freshNumber is where the file numbers of newly allocated spare files begin. Lower numbers
	// belong to files that are, or have been, segments.
	freshNumber = 1 << 63
)

// spareFile is a preallocated file that is ready to become a segment, but is not part of the log.
type spareFile struct {
	path string
	size int64
	// fresh is set if the file was never written. Syncs of such a file take longer, so recycled
	// files are used first.
	fresh bool
	// holds is the LSN of the oldest record whose data may remain in a recycled file. It is 0 if
	// the file was never written or has been cleared.
	holds storage.LSN
}

// class is the priority of an append.
type class uint8

const (
	plain class = iota
	urgent
	lazy  // may use the reserved segments like urgent, but never waits
	entry // like lazy, but the caller starts the commit at once
)

// waits reports whether the append may wait for earlier records or for disk space.
func (c class) waits() bool { return c == plain || c == urgent }

// plan records where the appended records will be written. It is guarded by mu.
type plan struct {
	files    []spareFile // files for the batches that do not fit the active segment, in order of use
	pos, end int64       // offset of the next batch, and the offset where the space ends; both refer to the last entry of files, or to the active segment if there is none
	reserve  bool        // the last entry of files is a file reserved for urgent records
}

// restart makes the next batch go to the current end of the active segment s.
func (p *plan) restart(s *segment) {
	*p = plan{pos: s.pos, end: max(s.room(), s.pos)}
}

// makeRoom assigns the next record a place in a segment, and reports whether there is one. need is
// the record's size in bytes, including its header. If l.open is still set afterwards, the record
// joins the batch being filled.
func (l *Log) makeRoom(need int, c class) bool {
	if c == plain && l.unwritten != nil {
		return false
	}
	p := &l.plan
	size := batchRoom(roundUp(int64(batchHeaderSize + need)))
	if c != plain || !p.reserve || len(l.spares) >= l.o.Reserve {
		pos := p.pos
		if l.open {
			b := l.pend.batches[len(l.pend.batches)-1].buf
			if n := roundUp(int64(len(b) + need)); n <= int64(cap(b)) && pos+n <= p.end {
				return true
			}
			pos += roundUp(int64(len(b)))
		}
		if pos+size <= p.end {
			l.closeBatch()
			return true
		}
	}
	reserve := len(l.spares) <= l.o.Reserve
	if c == plain && reserve {
		return false
	}
	f, ok := l.takeSpare(minSegmentFor(size))
	if !ok {
		return false
	}
	l.closeBatch()
	p.files = append(p.files, f)
	p.pos, p.end, p.reserve = segmentHeaderSize, f.size-tailRoom, reserve
	return true
}

// waitRoom is called after makeRoom has failed. It waits until there is space for a record whose
// size is need, or returns an error if there will be none. The caller holds mu.
func (l *Log) waitRoom(need int, c class) error {
	size := minSegmentFor(batchRoom(roundUp(int64(batchHeaderSize + need))))
	large := func() bool { return slices.ContainsFunc(l.spares, func(f spareFile) bool { return f.size >= size }) }
	// The allocator only adds files of the usual size, and none once it has enough. Those may be from
	// before the segments have grown.
	noneComes := func() bool { return len(l.spares) > l.o.Reserve || size > l.segmentSize() }
	switch {
	case size > min(minAutoSegment, l.o.SegmentSize) && !large() && noneComes():
		l.mu.Unlock()
		spare, err := l.allocate(size, l.o.KeepFree)
		l.mu.Lock()
		switch {
		case err == nil:
			l.spares = append(l.spares, spare)
			return nil
		case vfs.IsNoSpace(err):
			return fmt.Errorf("append a record of %d bytes: %w: %w", need-recordHeaderSize, ErrNoSpace, err)
		}
		l.fail(err)
		return l.err
	case l.full != nil || l.unwritten != nil || !c.waits():
		return fmt.Errorf("append to log %s: %w", l.o.Dir, ErrNoSpace)
	}
	l.kick()
	l.starved++
	l.alloc.Signal()
	l.space.Wait()
	l.starved--
	return nil
}

// takeSpare takes the smallest spare file of at least the given size. Among equals it prefers
// recycled files, and among those the ones whose old records have been overwritten. It is called
// from Open, or with mu held.
func (l *Log) takeSpare(size int64) (spareFile, bool) {
	best := -1
	for i, f := range l.spares {
		if f.size >= size && (best < 0 || f.less(l.spares[best])) {
			best = i
		}
	}
	if best < 0 {
		return spareFile{}, false
	}
	f := l.spares[best]
	l.spares = slices.Delete(l.spares, best, best+1)
	return f, true
}

func (f spareFile) less(g spareFile) bool {
	if f.size != g.size || f.fresh != g.fresh {
		return f.size < g.size || f.size == g.size && g.fresh
	}
	return f.holds == 0 && g.holds != 0
}

// keepsSpare reports whether the log should keep a file of that size for reuse, in addition to the
// spare files that it has.
func (l *Log) keepsSpare(size int64) bool {
	return len(l.spares) <= l.o.Reserve && l.fitsSpare(size)
}

// fitsSpare reports whether a file of that size is suitable for reuse as a segment.
func (l *Log) fitsSpare(size int64) bool {
	return size <= l.o.SegmentSize && size%sectorSize == 0 &&
		size >= min(minAutoSegment, l.o.SegmentSize) && size >= l.usual/2
}

// takeFresh removes from the spare files one that was never written and has at most the given size.
// The caller replaces it with a trimmed segment's file, which syncs faster.
func (l *Log) takeFresh(size int64) (spareFile, bool) {
	for i, f := range l.spares {
		if f.fresh && f.size <= size {
			l.spares = slices.Delete(l.spares, i, i+1)
			return f, true
		}
	}
	return spareFile{}, false
}

// grow increases the size of future segments if the last one filled so quickly that starting new
// segments becomes costly. lasted is how long that segment was in use.
func (l *Log) grow(lasted time.Duration) {
	size := l.length.Load()
	if lasted >= shortLife || size >= l.o.SegmentSize {
		return
	}
	l.length.Store(min(4*size, l.o.SegmentSize))
	size = l.segmentSize()
	l.mu.Lock()
	l.usual = size
	l.mu.Unlock()
}

// segmentSize returns the length of the next segment to be allocated.
func (l *Log) segmentSize() int64 {
	size := l.length.Load()
	free, err := l.o.FS.Free(l.o.Dir)
	if err != nil {
		return size
	}
	for size > minAutoSegment && size > free/freeShare {
		size = max(size/2&^(sectorSize-1), minAutoSegment)
	}
	return size
}

// allocate creates a spare file, if that leaves at least keep bytes free.
func (l *Log) allocate(size, keep int64) (spareFile, error) {
	defer l.watch.end(l.watch.begin(watchAlloc, "allocate", l.o.Dir))
	if keep > 0 {
		if free, err := l.o.FS.Free(l.o.Dir); err == nil && free < size+keep {
			return spareFile{}, &fs.PathError{
				Op: "allocate a log segment in", Path: l.o.Dir, Err: fmt.Errorf("%w: %d bytes are free, %d of them must stay free", syscall.ENOSPC, free, keep),
			}
		}
	}
	var id [8]byte
	rand.Read(id[:])
	num := binary.BigEndian.Uint64(id[:]) | freshNumber
	path := filepath.Join(l.o.Dir, segmentName(num, newSuffix))
	spare := spareFile{path: filepath.Join(l.o.Dir, segmentName(num, spareSuffix)), size: size, fresh: true}
	err := l.fill(path, size, true)
	if err == nil {
		err = l.o.FS.Rename(path, spare.path)
	}
	if err == nil {
		return spare, l.syncDir()
	}
	return spare, l.removeIfFull(path, err)
}

// removeIfFull removes an unfinished file if err means that the disk is full. It returns err.
func (l *Log) removeIfFull(path string, err error) error {
	if vfs.IsNoSpace(err) {
		if rerr := l.o.FS.Remove(path); !errors.Is(rerr, fs.ErrNotExist) {
			err = errors.Join(err, rerr)
		}
	}
	return err
}

// fill creates a preallocated file of the given size. If durable is set, it syncs the file, so that
// its blocks stay allocated after a power cut. By then the disk may be too full to allocate them
// again.
func (l *Log) fill(path string, size int64, durable bool) error {
	f, err := l.o.FS.Open(path, true)
	if err != nil {
		return err
	}
	if err = f.Preallocate(size); err != nil {
		err = fmt.Errorf("reserve %d bytes for a log segment: %w", size, err)
	} else if durable {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// wantsSpares reports whether the allocator goroutine should create another spare file. The files
// reserved for urgent records are always wanted. One more is wanted once the active segment is half
// full, and whenever the disk is known to be full.
func (l *Log) wantsSpares() bool {
	want := l.o.Reserve
	if l.full != nil || l.plan.pos > l.plan.end/2 || l.starved > 0 {
		want++
	}
	return len(l.spares) < want
}

// wakeAllocator wakes the allocator if it has work. The caller holds mu.
func (l *Log) wakeAllocator() {
	if l.wantsSpares() {
		l.alloc.Signal()
	}
}

// allocator is the goroutine that creates spare files ahead of need.
func (l *Log) allocator() {
	retry := time.AfterFunc(time.Hour, func() { l.tryAgain() })
	defer retry.Stop()
	l.mu.Lock()
	defer l.mu.Unlock()
	for {
		for l.err == nil && !l.closing && (l.noRetry || !l.wantsSpares()) {
			if l.full == nil && l.unwritten != nil {
				l.setFull(l.unwritten)
				continue
			}
			if l.full != nil && l.unwritten == nil && !l.wantsSpares() {
				l.setFull(nil)
				continue
			}
			l.alloc.Wait()
		}
		if l.err != nil || l.closing {
			return
		}
		keep := l.o.KeepFree
		if len(l.spares) < l.o.Reserve {
			keep = 0
		}
		l.mu.Unlock()
		size := l.segmentSize()
		spare, err := l.allocate(size, keep)
		l.mu.Lock()
		switch {
		case err == nil:
			l.usual = size
			l.spares = append(l.spares, spare)
			l.space.Broadcast()
		case vfs.IsNoSpace(err):
			l.noRetry = true
			retry.Reset(allocRetry)
			l.space.Broadcast() // for Retry
			l.setFull(err)
		default:
			l.allocErr = err
			l.fail(err)
		}
	}
}

// tryAgain wakes the allocator goroutine, which pauses after it has found the disk full, so that it
// retries.
func (l *Log) tryAgain() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.noRetry = false
	l.alloc.Signal()
}

// Retry makes a full log look for space now, and waits for the result. Call it after freeing space.
func (l *Log) Retry() {
	l.tryAgain()
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.full != nil && !l.noRetry && l.unwritten == nil && l.err == nil && !l.closing {
		l.space.Wait()
	}
}

// setUnwritten records why appended records cannot be written yet, or nil once they can. The
// allocator goroutine then reports the change through OnSpace.
func (l *Log) setUnwritten(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unwritten = err
	l.space.Broadcast()
	l.alloc.Signal()
}

// setFull records whether the disk is full and why, and calls OnSpace if that has changed. The
// allocator calls it with mu held, which is released during the callback.
func (l *Log) setFull(err error) {
	changed := (l.full == nil) != (err == nil)
	l.full = err
	if !changed {
		return
	}
	full := err != nil
	took := time.Since(l.fullSince)
	l.fullSince = time.Now()
	l.space.Broadcast()
	l.mu.Unlock()
	if full {
		l.o.Log.Warn("no room for another log segment, the log continues in its reserve; make room on the file system", "err", err)
	} else {
		l.o.Log.Info("there is room for log segments again", "after", took)
	}
	if l.o.OnSpace != nil {
		l.o.OnSpace(full)
	}
	l.mu.Lock()
}

// roomPlanned returns the free bytes of the segment that the next record goes to.
func (l *Log) roomPlanned() int64 {
	free := l.plan.end - l.plan.pos
	if l.open {
		free -= roundUp(int64(len(l.pend.batches[len(l.pend.batches)-1].buf)))
	}
	return free
}

// roomAllocated returns the unused bytes in all allocated files, including those reserved for
// urgent records.
func (l *Log) roomAllocated() int64 {
	free := l.roomPlanned()
	for _, f := range l.spares {
		free += f.size - minSegmentFor(0)
	}
	return free
}

// Grow allocates a file with room for a record of n bytes, or fails with ErrNoSpace.
func (l *Log) Grow(n int) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.usable(); err != nil {
		return err
	}
	return l.addSpare(minSegmentFor(batchRoom(roundUp(int64(batchHeaderSize + recordHeaderSize + n)))))
}

// Space returns the log's disk space status.
func (l *Log) Space() Space {
	size := l.segmentSize()
	l.mu.Lock()
	defer l.mu.Unlock()
	s := Space{Full: l.full != nil, Err: l.full, SegmentSize: size}
	if s.Full {
		s.Since = time.Since(l.fullSince)
	}
	free := l.roomPlanned()
	if l.plan.reserve && len(l.spares) < l.o.Reserve {
		s.Reserve += free
	} else {
		s.Room += free
	}
	spares := slices.Clone(l.spares)
	slices.SortFunc(spares, func(a, b spareFile) int { return int(a.size - b.size) }) // sort by size, because takeSpare uses the smallest files first
	for i, f := range spares {
		if n := f.size - minSegmentFor(0); i < len(spares)-l.o.Reserve {
			s.Room += n
		} else {
			s.Reserve += n
		}
	}
	return s
}

// Space is the log's disk space status.
type Space struct {
	Full        bool          // the last segment allocation failed on a full disk
	Since       time.Duration // how long Full has been set
	Err         error         // error of that allocation; nil unless Full
	SegmentSize int64         // size of the next segment to allocate, in bytes
	Room        int64         // bytes that Append may still use without a further segment
	Reserve     int64         // further bytes reserved for urgent records
}
