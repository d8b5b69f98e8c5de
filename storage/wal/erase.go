package wal

import (
	"errors"
	"fmt"
	"slices"

	"petiole/storage"
	"petiole/storage/vfs"
)

// Erasing a record takes three steps, while appends continue. Seal ends the segment that holds the
// record. Trim removes that segment from the log once it is not needed. ClearSpares overwrites the
// files that Trim kept for reuse. A file that was reused before that may still hold the record
// after its new end. Holds detects this, and the caller then repeats the steps.

// holds reports whether the segment's file may still contain bytes of any record with an LSN at or
// below upTo.
func (s *segment) holds(upTo storage.LSN) bool {
	return s.hdr.first <= upTo || s.held != 0 && s.held <= upTo
}

// Holds reports whether any file of the log may still contain bytes of any record with an LSN at or
// below upTo.
func (l *Log) Holds(upTo storage.LSN) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.writing && l.usable() == nil { // wait for the writer: while it starts a new segment, that file is in neither l.spares nor l.segs
		l.free.Wait()
	}
	spare := func(f spareFile) bool { return f.holds != 0 && f.holds <= upTo }
	return slices.ContainsFunc(l.spares, spare) || slices.ContainsFunc(l.plan.files, spare) ||
		slices.ContainsFunc(l.segs, func(s *segment) bool { return s.holds(upTo) })
}

// Seal ends the active segment and starts a new one, if the active segment's file may contain bytes
// of any record with an LSN at or below upTo. A full disk does not fail the log; see ErrNoSpace.
func (l *Log) Seal(upTo storage.LSN) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	upTo = min(upTo, l.next-1)
	for {
		if err := l.usable(); err != nil {
			return err
		}
		if !l.segs[len(l.segs)-1].holds(upTo) {
			return nil
		}
		switch {
		case l.writing:
			l.free.Wait()
			continue
		case len(l.pend.recs) > 0 && (l.pend.recs[0].LSN <= upTo || len(l.plan.files) > 0):
			// Commit the pending records first. Either they must be in the segment that is being
			// sealed, or space for them has already been assigned on the assumption that this
			// segment stays active.
			if err := l.commit(); err != nil {
				return err
			}
			continue
		case len(l.plan.files) == 0:
			if planned, err := l.planNext(); err != nil {
				return err
			} else if !planned {
				continue
			}
		}
		l.writing = true
		l.mu.Unlock()
		l.active.begun = l.active.begun.Add(-shortLife) // backdate the segment: otherwise ending it early would look like heavy load, and enlarge later segments
		err := l.rollover()
		l.mu.Lock()
		l.writing = false
		l.closeWait()
		if err != nil && !errors.Is(err, errDirFull) {
			l.fail(err)
			return l.err
		}
		l.passOnWriter()
	}
}

// planNext assigns all pending batches to a new segment, which needs a spare file. If the only
// spare files are those reserved for urgent records, it instead releases mu, allocates another file
// and returns false.
func (l *Log) planNext() (planned bool, err error) {
	l.closeBatch()
	end := int64(segmentHeaderSize)
	for _, b := range l.pend.batches {
		end += batchRoom(int64(len(b.buf)))
	}
	size := end + tailRoom
	if len(l.spares) > l.o.Reserve {
		if next, ok := l.takeSpare(size); ok {
			l.plan = plan{files: []spareFile{next}, pos: end, end: next.size - tailRoom}
			return true, nil
		}
	}
	return false, l.addSpare(size)
}

// addSpare allocates a spare file of the usual length, or of size if that is larger. The caller
// holds mu, which is released meanwhile.
func (l *Log) addSpare(size int64) error {
	l.mu.Unlock()
	spare, err := l.allocate(max(size, l.segmentSize()), l.o.KeepFree)
	l.mu.Lock()
	switch {
	case err == nil:
		l.spares = append(l.spares, spare)
		l.space.Broadcast()
		return nil
	case vfs.IsNoSpace(err):
		return fmt.Errorf("begin another log segment: %w: %w", ErrNoSpace, err)
	}
	l.fail(err)
	return l.err
}

// clearStep is how many bytes ClearSpares writes between syncs.
const clearStep = 1 << 20

// ClearSpares overwrites the old records in the files that Trim has kept for reuse. After each step
// it calls pace, without locks held, and stops if pace returns an error. While the disk is full it
// fails with ErrNoSpace, because the log needs the files.
func (l *Log) ClearSpares(pace func(bytes int) error) error {
	for {
		l.mu.Lock()
		err := l.usable()
		if err == nil && l.full != nil {
			err = fmt.Errorf("overwrite spare files of the log: %w", ErrNoSpace)
		}
		i := slices.IndexFunc(l.spares, func(f spareFile) bool { return f.holds != 0 })
		if err != nil || i < 0 {
			l.mu.Unlock()
			return err
		}
		spare := l.spares[i]
		l.spares = slices.Delete(l.spares, i, i+1)
		l.mu.Unlock()

		err = l.clearFile(spare, pace)
		if err == nil {
			spare.holds = 0
		}
		l.mu.Lock()
		l.spares = append(l.spares, spare)
		l.space.Broadcast()
		l.mu.Unlock()
		if err != nil {
			return err
		}
	}
}

// clearFile overwrites a spare file that the caller has removed from l.spares. A write error fails
// the log, because the file would also fail as a segment.
func (l *Log) clearFile(spare spareFile, pace func(bytes int) error) error {
	f, err := l.o.FS.Open(spare.path, false)
	if err != nil {
		return l.failUnlessFull(err)
	}
	for pos := int64(0); err == nil && pos < spare.size; pos += clearStep {
		n := min(clearStep, spare.size-pos)
		var written bool
		if written, err = vfs.Clear(f, pos, pos+n); err == nil && written {
			err = f.Datasync()
		}
		if err != nil {
			err = l.failUnlessFull(err)
		} else {
			err = pace(int(n))
		}
	}
	return errors.Join(err, f.Close())
}

// failUnlessFull stops the log permanently because of the file error err, unless err means that the
// disk is full.
func (l *Log) failUnlessFull(err error) error {
	if vfs.IsNoSpace(err) {
		return fmt.Errorf("%w: %w", ErrNoSpace, err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fail(err)
	return l.err
}
