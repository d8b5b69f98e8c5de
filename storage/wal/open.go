package wal

import (
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"time"

	"petiole/storage"
	"petiole/storage/vfs"
)

// Open recovers the log in o.Dir, or starts an empty one.
//
// After Close, the log continues where it ended. After any other stop, Open finds the end of the
// log, makes all complete batches durable, cuts off a torn batch, and continues in a new segment.
// That segment has a new epoch, so remains of a torn write cannot reappear. If there is no space
// for a new segment, the log continues in the old one, after its unused part has been zeroed and
// synced.
//
// Damage does not prevent opening. Damaged or missing data is logged as an error, and
// [Log.ReplayLossy] reports the lost records. If the number of records lost at the end is unknown,
// the log continues with an LSN high enough that none is used twice. Unusable files are quarantined
// under another name, never deleted. A segment of another format causes ErrFormat, and nothing is
// changed. Other errors come from the file system. One of them wraps ErrNoSpace, if there is no
// space for a new log's first file.
//
// The caller must keep other processes away from o.Dir.
func Open(o Options) (*Log, error) {
	if o.FS == nil || o.Dir == "" {
		return nil, errors.New("wal: FS and Dir are required")
	}
	if o.SegmentSize == 0 {
		o.SegmentSize = 64 << 20
	}
	o.SegmentSize = roundUp(o.SegmentSize)
	if o.SegmentSize < minSegmentSize {
		return nil, fmt.Errorf("wal: segment size of %d bytes is below the minimum of %d", o.SegmentSize, minSegmentSize)
	}
	switch {
	case o.Reserve == 0:
		o.Reserve = 2
	case o.Reserve < 0:
		o.Reserve = 0
	}
	if o.StallAfter == 0 {
		o.StallAfter = 5 * time.Second
	}
	if o.MaxPending <= 0 {
		o.MaxPending = 64 << 20
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	l := newLog(o)
	if err := l.recover(); err != nil {
		for _, s := range l.segs {
			err = errors.Join(err, s.closeFile())
		}
		return nil, fmt.Errorf("open log %s: %w", o.Dir, err)
	}
	l.start()
	return l, nil
}

// recover reads the directory and leaves a log with an active segment at its end.
func (l *Log) recover() error {
	fs := l.o.FS
	if err := fs.MkdirAll(l.o.Dir); err != nil {
		return err
	}
	l.length.Store(min(firstSegment, l.o.SegmentSize))
	// Sync the directory first: a killed process may have left renames and removals that are not
	// durable yet. Relying on them could corrupt the log, for example by reusing a file that, on
	// disk, still has its old name as a segment.
	if err := l.syncDir(); err != nil {
		return err
	}
	names, err := fs.List(l.o.Dir)
	if err != nil {
		return err
	}
	var files []liveFile
	for _, name := range names { // names is sorted, so the segments come in order
		path := filepath.Join(l.o.Dir, name)
		num, live := parseSegmentName(name, liveSuffix)
		switch {
		case live:
			f, err := l.loadSegment(path, num)
			if f.s != nil {
				l.segs = append(l.segs, f.s) // record the segment now, so that Open closes its file after an error
			}
			if err != nil {
				return err
			}
			files = append(files, f)
		case strings.HasSuffix(name, spareSuffix):
			err = l.adoptSpare(path)
		case strings.HasSuffix(name, newSuffix):
			err = fs.Remove(path)
		case strings.Contains(name, damagedSuffix), name == vfs.LostFound:
		default:
			l.o.Log.Warn("log directory holds a file that is not part of the log", "dir", l.o.Dir, "file", name)
		}
		if err != nil {
			return err
		}
	}
	c := link(files)
	for _, err := range c.damage {
		l.o.Log.Error("the log is damaged and continues with its readable records", "err", err)
	}
	l.logID = c.logID
	if len(c.segs) == 0 {
		rand.Read(l.logID[:])
	}
	for _, f := range c.out {
		if f.s != nil {
			if err := f.s.closeFile(); err != nil {
				return err
			}
		}
	}
	for _, s := range c.segs[:max(len(c.segs)-1, 0)] {
		if s.missingFooter {
			err = l.endSegment(s)
		}
		if err := errors.Join(err, s.closeFile()); err != nil {
			return err
		}
	}
	if err := l.begin(&c); err != nil {
		return err
	}
	return l.quarantineAll(c.out)
}

// loadSegment opens a segment file and reads its header and footer. The file stays open unless it
// is unusable as a segment.
func (l *Log) loadSegment(path string, num uint64) (f liveFile, err error) {
	file, err := l.o.FS.Open(path, false)
	if err != nil {
		return f, err
	}
	f = liveFile{path: path, num: num}
	if f.size, err = file.Size(); err == nil {
		l.length.Store(min(max(l.length.Load(), f.size), l.o.SegmentSize)) // continue with the previous segment size
		f.s, f.damage, err = readSegment(file, path, f.size, num)
	}
	if err != nil || f.s == nil {
		return f, errors.Join(err, file.Close())
	}
	f.s.file, f.s.damaged, f.s.copyOnWrite, f.s.held = file, f.damage != nil, !file.InPlace(), 1
	return f, nil
}

// endSegment writes the missing footer of a segment that is not the last, if all its records are
// intact. The records need no sync, because they were synced before the next segment was created.
func (l *Log) endSegment(s *segment) error {
	sc := newScanner(s.file, s.size, &s.hdr)
	batches := uint32(0)
	for sc.next < s.next {
		b, payload, bad, err := sc.step()
		if err != nil {
			return fmt.Errorf("read %s: %w", s.path, err)
		}
		if bad != "" || b.kind == kindFooter {
			break
		}
		if _, lost := decodeRecords(nil, nil, payload, &b, sc.seed); len(lost) > 0 {
			break
		}
		batches++
	}
	if sc.next != s.next {
		l.o.Log.Error("the log is damaged and continues with its readable records", "err",
			&CorruptError{s.path, sc.pos, fmt.Sprintf("the records from LSN %d to %d cannot be read, and the footer is missing", sc.next, s.next-1)})
		s.damaged = true
		return nil // write no footer into a damaged file
	}
	s.pos, s.batches = sc.pos, batches
	return l.seal(s, s.next, false)
}

// begin finds the end of the log and leaves it with an active segment.
func (l *Log) begin(c *chain) error {
	l.segs = c.segs
	num, next := c.num+1, storage.LSN(1)
	var last *segment
	var t tail
	if n := len(l.segs); n > 0 {
		last = l.segs[n-1]
		next = last.next
	}
	if last != nil && last.sealed {
		// Close the file of a segment that has its footer: it gets no more writes, and Replay opens
		// its own descriptor.
		if err := last.closeFile(); err != nil {
			return err
		}
	}
	if last != nil && !last.sealed {
		var err error
		if t, err = scanTail(last.file, last.size, &last.hdr); err != nil {
			return fmt.Errorf("read %s: %w", last.path, err)
		}
		if t.damage != "" {
			last.damaged = true
			l.o.Log.Error("the log is damaged and continues with its readable records", "err", &CorruptError{last.path, t.at, t.damage})
		}
		if missing := last.hdr.length - last.size; missing > 0 && c.after == nil {
			last.damaged = true
			c.after = &Lost{Uncertain: true, File: last.path, Offset: last.size, Reason: fmt.Sprintf("the file is truncated, %d bytes are missing", missing)}
			if t.torn || t.end+sectorSize > last.size {
				c.after.Room = last.hdr.length - t.end // the truncation may have cut off batches, of at most this many bytes
			}
			l.o.Log.Error("the log is damaged and continues with its readable records", "err", &CorruptError{last.path, last.size, c.after.Reason})
		}
		if t.more > 0 && c.after == nil {
			c.after = &Lost{Uncertain: true, File: last.path, Offset: t.at, Room: last.size - t.at, Reason: t.damage}
		}
		next, l.wasClosed = t.next, t.closed && !last.damaged && c.after == nil
		last.pos, last.batches, last.end, last.next = t.end, t.batches, t.end, next
	}
	prev := next
	if c.after != nil {
		// An unknown number of records is lost at the end of the log. Skip more LSNs than any
		// segment of this log can hold, so that no LSN is used twice.
		next += storage.LSN(max(l.o.SegmentSize, 64<<20) / recordHeaderSize)
		c.after.First, c.after.Last = prev, next-1
		l.o.Log.Error("an unknown number of records at the end of the log are lost", "file", c.after.File,
			"reason", c.after.Reason, "first_lsn", prev, "log_goes_on_with_lsn", next)
	}
	l.setRecovered(next)
	if last != nil && !last.sealed {
		if c.after == nil && !last.damaged && t.closed && last.fitsMark(false) {
			return l.resume(last, &t)
		}
		if err := l.secureTail(last, &t); err != nil {
			return err
		}
	}
	gap := c.after
	empty := last != nil && !last.sealed && last.next == last.hdr.first && !last.damaged
	if empty {
		// The last segment is empty, so the new active segment replaces it. The new segment takes
		// over the record of any loss before the empty one.
		prev = last.hdr.prev
		if last.gap != nil {
			before := *last.gap
			before.Last, before.Uncertain = next-1, before.Uncertain || c.after != nil
			gap = &before
		}
	}
	active, err := l.firstSegment(num, prev, next)
	switch {
	case err == nil:
	case !vfs.IsNoSpace(err):
		return err
	case last == nil:
		return fmt.Errorf("%w: %w", ErrNoSpace, err)
	case last.sealed:
		// The disk is too full for a new segment, and the last one has its footer and takes no
		// writes. Remember which records are lost, so that the next segment's header can record the
		// loss.
		l.nextGap = c.after
		return nil
	default:
		return l.reuseSegment(last, next)
	}
	active.gap = gap
	if gap != nil && last == nil {
		gap.Before = true
	}
	l.segs = append(l.segs, active)
	if last == nil || last.sealed {
		return nil
	}
	if empty {
		if err := last.closeFile(); err != nil {
			return err
		}
		if err := l.o.FS.Remove(last.path); err != nil {
			return err
		}
		l.segs = append(l.segs[:len(l.segs)-2], active)
		return l.syncDir()
	}
	return l.seal(last, last.next, !last.damaged)
}

// WasClosed reports whether Open has found the mark of a clean stop at the log's end. The image of a
// running log has none.
func (l *Log) WasClosed() bool { return l.wasClosed }

// resume continues writing in a segment that was closed cleanly. It first writes a mark (a batch
// without records) after the closing one.
func (l *Log) resume(s *segment, t *tail) error {
	l.active, l.activeNext = s, t.next
	if err := l.writeMark(uint64(t.next-1), 0); err != nil {
		return err
	}
	// Rewrite the closing mark (the empty batch that Close wrote). If its sync failed, it may be
	// only in the page cache, where no later sync would write it.
	return l.rewrite(s, t.end-sectorSize, t.end)
}

// secureTail rewrites and syncs the batches that are not known to be durable. A complete batch may
// be only in the page cache, and after a failed sync the kernel may even have marked its pages
// clean.
func (l *Log) secureTail(s *segment, t *tail) error {
	if t.torn && t.damage == "" {
		l.o.Log.Warn("log ends in a batch that was not written completely and not acknowledged; it is cut off",
			"file", s.path, "offset", t.end, "lsn", t.next)
	}
	return l.rewrite(s, t.redo, t.end)
}

// rewrite reads bytes pos to end-1 of a segment, writes them again and syncs.
func (l *Log) rewrite(s *segment, pos, end int64) error {
	buf := make([]byte, min(readChunk, max(end-pos, 0)))
	sc := newScanner(s.file, s.size, &s.hdr) // skips unreadable blocks
	for pos < end {
		n := min(int64(len(buf)), end-pos)
		b, err := sc.window(pos, n)
		if err != nil {
			return fmt.Errorf("read %s again at offset %d: %w", s.path, pos, err)
		}
		if _, err := s.file.WriteAt(b, pos); err != nil {
			return err
		}
		pos += n
	}
	return s.file.Datasync()
}

// firstSegment creates the first segment that this process writes to.
func (l *Log) firstSegment(num uint64, prev, next storage.LSN) (*segment, error) {
	if spare, ok := l.takeSpare(0); ok {
		return l.createSegment(spare, num, prev, next, nil) // write no segment summary: the groups' last sequences are not known yet
	}
	defer l.watch.end(l.watch.begin(watchAlloc, "allocate", l.o.Dir))
	// Unlike a regular spare file, this one is not synced after it is preallocated. That is
	// unnecessary, because createSegment syncs the file and its directory entry.
	file := spareFile{path: filepath.Join(l.o.Dir, segmentName(num, newSuffix)), size: l.segmentSize(), fresh: true}
	var s *segment
	err := l.fill(file.path, file.size, false)
	if err == nil {
		s, err = l.createSegment(file, num, prev, next, nil)
	}
	return s, l.removeIfFull(file.path, err)
}

// reuseSegment continues writing in a segment that was not closed cleanly, because there is no
// space for a new one. It zeroes everything after the last complete batch, so that no old data can
// reappear.
func (l *Log) reuseSegment(s *segment, next storage.LSN) error {
	zeros := make([]byte, readChunk)
	for pos := s.pos; pos < s.size; pos += readChunk {
		if _, err := s.file.WriteAt(zeros[:min(readChunk, s.size-pos)], pos); err != nil {
			return err
		}
	}
	if err := s.file.Sync(); err != nil {
		return err
	}
	s.end, s.next = s.pos, next
	l.active, l.activeNext = s, next
	if !s.fitsMark(true) {
		s.full = true // the segment has no room even for the empty batch that Close writes, so the next record needs a new segment
		return nil
	}
	if err := l.writeMark(uint64(next-1), 0); err != nil {
		return err
	}
	s.end = s.pos
	return s.file.Datasync()
}

// quarantineAll renames unusable files out of the log.
func (l *Log) quarantineAll(files []liveFile) error {
	for _, f := range files {
		switch err := l.quarantine(f.path); {
		case vfs.IsNoSpace(err):
			// Only warn about the full disk: the next start finds the damaged file and tries again
			// to quarantine it.
			l.o.Log.Warn("no space to quarantine a damaged file of the log", "file", f.path, "err", err)
		case err != nil:
			return err
		}
	}
	if len(files) == 0 {
		return nil
	}
	return l.syncDir()
}

// quarantine renames a damaged file out of the log.
func (l *Log) quarantine(path string) error {
	name, err := vfs.FreeName(l.o.FS, path+damagedSuffix)
	if err != nil {
		return err
	}
	l.o.Log.Error("a damaged file of the log is quarantined", "file", path, "as", name)
	return l.o.FS.Rename(path, name)
}

// adoptSpare keeps a spare file found at the start for reuse if its size fits, and removes it
// otherwise.
func (l *Log) adoptSpare(path string) error {
	fi, err := l.o.FS.Stat(path)
	if err != nil {
		return err
	}
	if size := fi.Size(); l.keepsSpare(size) {
		// Preallocate the file again: if the directory was copied, the file may have holes in place
		// of its zeros.
		f, err := l.o.FS.Open(path, false)
		if err != nil {
			return err
		}
		num, _ := parseSegmentName(filepath.Base(path), spareSuffix)
		fresh := num >= freshNumber
		fit := fresh || f.InPlace()
		if fit {
			err = f.Preallocate(size)
		}
		if err = errors.Join(err, f.Close()); err == nil && fit {
			spare := spareFile{path: path, size: size, fresh: fresh}
			if !fresh {
				spare.holds = 1 // the file was a segment before, and its old records are unknown, so assume that it may hold any LSN
			}
			l.spares = append(l.spares, spare)
			l.length.Store(min(max(l.length.Load(), size), l.o.SegmentSize))
			return nil
		}
		if err != nil && !vfs.IsNoSpace(err) {
			return err
		}
	}
	return l.o.FS.Remove(path)
}
