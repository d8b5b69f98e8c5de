package wal

import (
	"errors"
	"slices"
	"time"

	"petiole/storage"
	"petiole/storage/vfs"
)

// This file writes batches to the active segment, and rolls over to the next one. One goroutine at
// a time does this; it is called the log's writer.

// writeGroup writes batches and, unless SyncInterval is set, syncs them. last is the LSN of their
// last record. The caller is the log's current writer.
func (l *Log) writeGroup(batches []batch, last storage.LSN) error {
	for i := range batches {
		b := &batches[i]
		size := int64(len(b.buf))
		if !l.active.fits(batchRoom(size)) {
			if err := l.rollover(); err != nil {
				return err
			}
		}
		s := l.active
		if size > largeBatch {
			if err := l.writeMark(l.durable.Load(), markLarge); err != nil {
				return err
			}
		}
		h := batchHeader{
			kind: kindRecords, epoch: s.hdr.epoch, num: s.hdr.num, log: logWord(s.hdr.logID), first: b.first,
			durable: storage.LSN(l.durable.Load()), length: int64(b.payload), count: b.count,
			crc: finishRecords(b.buf[batchHeaderSize:batchHeaderSize+b.payload], b.first, epochSeed(s.hdr.epoch), 0),
		}
		h.encode(b.buf)
		l.recorded, l.pristine = uint64(h.durable), false
		if err := l.write(s, b.buf); err != nil {
			return err
		}
		l.activeNext = h.last() + 1
		l.batches.Add(1)
		l.records.Add(uint64(b.count))
		l.bytes.Add(uint64(size))
	}
	if l.o.SyncInterval > 0 {
		l.setWritten(last)
		return nil
	}
	if err := l.datasync(watchWrite, l.active); err != nil {
		return err
	}
	l.written.Store(uint64(last))
	l.durable.Store(uint64(last))
	return nil
}

// setWritten records that everything up to last is written, and wakes the syncer.
func (l *Log) setWritten(last storage.LSN) {
	l.written.Store(uint64(last))
	select {
	case l.dirty <- struct{}{}:
	default:
	}
}

// writeMark writes a mark, which is a batch without records. Its header carries the given durable
// LSN and flags. The segment must have room for it. The caller is the log's current writer.
func (l *Log) writeMark(durable uint64, flags uint8) error {
	s := l.active
	b := make([]byte, sectorSize)
	h := batchHeader{
		kind: kindMark, flags: flags, epoch: s.hdr.epoch, num: s.hdr.num, log: logWord(s.hdr.logID),
		first: l.activeNext, durable: storage.LSN(durable),
	}
	h.encode(b)
	if err := l.write(s, b); err != nil {
		return err
	}
	l.recorded = durable
	return nil
}

// write appends a batch to the active segment. The caller is the log's current writer.
func (l *Log) write(s *segment, b []byte) error {
	defer l.watch.end(l.watch.begin(watchWrite, "write", s.path))
	if err := l.writeAt(s.file, b, s.pos); err != nil {
		return err
	}
	s.pos += int64(len(b))
	s.batches++
	l.used.Store(s.pos)
	if l.syncCoversMany() { // cheaper syncs are not worth writing everything twice
		return nil
	}
	if l.o.SyncInterval >= rareSync {
		// The kernel may cache a larger write as one unit. A shared page within it would then dirty all of it.
		return s.clearAhead(len(b), pageSize)
	}
	return s.clearAhead(len(b), 0)
}

// writeAt writes to preallocated space in a segment. On a copy-on-write file system the write can
// still find the disk full. It then waits for space, and the log accepts only urgent records
// meanwhile.
func (l *Log) writeAt(f vfs.File, b []byte, pos int64) error {
	return l.withRoom(func() error {
		_, err := f.WriteAt(b, pos)
		return err
	})
}

// withRoom retries write while the disk is full; see writeAt.
func (l *Log) withRoom(write func() error) error {
	err := write()
	if !vfs.IsNoSpace(err) {
		return err
	}
	for l.setUnwritten(err); vfs.IsNoSpace(err) && l.mayWait(); err = write() {
		time.Sleep(nameRetry)
	}
	l.setUnwritten(nil)
	return err
}

// clearAhead writes zeros just past the end of the log, if the segment's file has never been
// written there. n is the size of the batch just written. The first sync of a preallocated block
// must also sync file system metadata, which takes longer than syncing the data. Zeroing many
// blocks at once pays that cost once; otherwise every eighth small batch would pay it. Unless piece is 0,
// no write crosses a multiple of it.
func (s *segment) clearAhead(n int, piece int64) error {
	if s.pos <= s.blank || s.blank >= s.size {
		return nil
	}
	if n > clearAhead/8 {
		s.blank = s.pos
		return nil
	}
	end := min(s.pos+clearAhead, s.size)
	for from, to := s.pos, end; from < end; from = to {
		if piece > 0 {
			to = min(from-from%piece+piece, end)
		}
		if _, err := s.file.WriteAt(zeros[:to-from], from); vfs.IsNoSpace(err) {
			s.blank = s.size
			return nil
		} else if err != nil {
			return err
		}
	}
	s.blank = end
	return nil
}

// clearAhead is the number of zero bytes that segment.clearAhead writes past the end of the log.
const clearAhead = 64 << 10

var zeros [clearAhead]byte

// rollover starts the next segment in the file assigned to it and seals the active one, which makes
// all its records durable. The footer is written last, because it states that a next segment
// exists. The caller is the log's current writer.
func (l *Log) rollover() error {
	defer l.watch.end(l.watch.begin(watchWrite, "next segment after", l.active.path))
	l.fileMu.Lock()
	defer l.fileMu.Unlock()
	if l.syncErr != nil {
		return l.syncErr
	}
	s := l.active
	prev, gap := l.activeNext, l.nextGap
	if gap != nil {
		prev = gap.First
	}
	if !s.sealed {
		l.syncErr = s.file.Datasync()
		if l.syncErr != nil {
			return l.syncErr
		}
		l.durable.Store(max(l.durable.Load(), uint64(l.activeNext-1)))
	}
	l.mu.Lock()
	spare := l.plan.files[0]
	l.plan.files = l.plan.files[1:]
	l.mu.Unlock()
	summary := l.summary()
	n, err := l.createSegment(spare, s.hdr.num+1, prev, l.activeNext, summary)
	for told := false; errors.Is(err, errDirFull) && l.mayWait(); told = true {
		// The file's space is allocated, but the disk is too full for its new directory entry. Warn
		// once, and retry.
		if !told {
			l.o.Log.Warn("no room for the name of a log segment, appended records wait; make room on the file system", "err", err)
		}
		time.Sleep(nameRetry)
		n, err = l.createSegment(spare, s.hdr.num+1, prev, l.activeNext, summary)
	}
	if err != nil {
		l.mu.Lock()
		l.plan.files = slices.Insert(l.plan.files, 0, spare)
		l.mu.Unlock()
		return err
	}
	n.begun = time.Now()
	if !s.begun.IsZero() {
		l.grow(n.begun.Sub(s.begun))
	}
	n.gap, l.nextGap = gap, nil
	if !s.sealed {
		l.syncErr = l.seal(s, prev, false)
		if l.syncErr != nil {
			return errors.Join(l.syncErr, n.closeFile())
		}
	}
	l.recorded = uint64(l.activeNext - 1)
	l.mu.Lock()
	l.segs = append(l.segs, n)
	l.mu.Unlock()
	l.active = n
	l.used.Store(n.pos)
	return nil
}

// mayWait reports whether a write may keep waiting for disk space.
func (l *Log) mayWait() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err == nil && !l.closing && l.running
}
