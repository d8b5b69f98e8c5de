package wal

import (
	"time"

	"petiole/storage"
	"petiole/storage/vfs"
)

// When syncs are seconds apart and records are rare, each record would be a batch of its own and
// take a whole sector. To save space, such records share a batch: a record joins the last batch
// until a sync covers that batch, and the batch's 4 KiB page is rewritten in place. The rewrite
// leaves earlier records unchanged, so a killed process loses nothing. A power cut may lose the
// batch, but none of it was reported durable. A synced page is never rewritten. Empty batches
// (marks) fill its unused part.

const (
	// pageSize is the size of a write that killing the process cannot tear: a page is written
	// entirely or not at all.
	pageSize = 4096
	// pageBatch is the largest payload that is written to a page shared by several commits. After a
	// larger payload, little else would fit into the page.
	pageBatch = 1 << 10
	// rareSync is the lowest Options.SyncInterval at which several commits share one page.
	rareSync = time.Second
	// fewCommits is the number of commits for each sync up to which they take sectors of their own.
	fewCommits = 4
	// The log counts as busy if busyBatches batches arrive within busyTime. Commits then stop
	// sharing pages, because rewriting a shared page is slower than a plain write.
	busyBatches = 64
	busyTime    = time.Second / 2
)

// page is the log's last 4 KiB page, while further records may join its batch. Only the goroutine
// that is writing the log uses it, with fileMu held.
type page struct {
	seg     *segment // nil if there is no shared page
	pos     int64    // file offset of the batch
	buf     [pageSize]byte
	size    int    // bytes from pos to the end of the page
	used    int    // bytes of buf that the batch uses
	batches uint32 // number of batch headers in the page: one for the records, plus those of the empty batches that fill the rest
	first   storage.LSN
	count   uint32
	crc     uint32 // checksum of the record headers

	busy  bool
	since time.Time // start of the period in which seen counts commits, to decide whether the log is busy
	seen  int
}

// commitsPerSync counts the commits since the last sync, and between the two syncs before.
type commitsPerSync struct{ current, previous int }

// count adds a commit. synced says that all earlier ones are durable.
func (c *commitsPerSync) count(synced bool) {
	if synced {
		c.current, c.previous = 0, c.current
	}
	c.current++
}

// syncCoversMany reports whether the next sync probably covers many commits. If it covers few, a shared
// page would stay nearly empty, and the file system would journal a new block at each sync. The caller is
// the log's writer.
func (l *Log) syncCoversMany() bool {
	c := l.perSync
	sparse := c.previous > 0 && max(c.previous, c.current) <= fewCommits
	return l.o.SyncInterval >= rareSync && !sparse
}

// sharesPage reports whether g is to be written with writePage, into a page that several commits
// share. If so, it updates the planned write position: the records join the last batch or start a
// new shared one. On true it returns with fileMu held, so that no sync overlaps writePage. The
// caller holds mu and is about to become the log's writer.
func (l *Log) sharesPage(g *commitGroup) bool {
	s, p, plan := l.active, &l.page, &l.plan
	p.seen++
	if p.seen == busyBatches {
		now := time.Now()
		p.busy, p.since, p.seen = now.Sub(p.since) < busyTime, now, 0
	}
	if p.busy || len(g.batches) != 1 || g.batches[0].payload > pageBatch || len(plan.files) > 0 || s.copyOnWrite || !l.fileMu.TryLock() {
		return false
	}
	b := &g.batches[0]
	last := p.seg == s && s.pos == p.pos+int64(p.size)
	if last && p.used+b.payload <= p.size && uint64(p.first) > l.durable.Load() {
		plan.pos -= int64(len(b.buf))
		return true
	}
	end := s.pos&^(pageSize-1) + pageSize
	if l.syncErr != nil || s.pos+int64(batchHeaderSize+b.payload) > end || end > plan.end {
		l.fileMu.Unlock()
		return false
	}
	plan.pos = end
	p.seg, p.pos, p.size, p.used = s, s.pos, int(end-s.pos), batchHeaderSize
	p.batches, p.first, p.count, p.crc = 0, b.first, 0, 0
	clear(p.buf[:]) // zero the buffer, so that an erased record cannot be written again after the end of a shorter one
	return true
}

// writePage writes a batch into the page that several commits share, after sharesPage returned
// true. The caller is the log's current writer.
func (l *Log) writePage(b *batch) error {
	defer l.fileMu.Unlock()
	s, p := l.active, &l.page
	records := b.buf[batchHeaderSize : batchHeaderSize+b.payload]
	p.crc = finishRecords(records, b.first, epochSeed(s.hdr.epoch), p.crc)
	p.used += copy(p.buf[p.used:], records)
	p.count += b.count
	h := batchHeader{
		kind: kindRecords, epoch: s.hdr.epoch, num: s.hdr.num, log: logWord(s.hdr.logID), first: p.first,
		durable: min(storage.LSN(l.durable.Load()), p.first-1), length: int64(p.used - batchHeaderSize), count: p.count, crc: p.crc,
	}
	h.encode(p.buf[:])
	l.recorded, l.pristine = uint64(h.durable), false
	next, batches := h.last()+1, uint32(1)
	fill := batchHeader{kind: kindMark, epoch: h.epoch, num: h.num, log: h.log, first: next, durable: h.durable}
	for at := int(h.size()); at < p.size; at += sectorSize {
		clear(p.buf[at+batchHeaderSize : at+sectorSize])
		fill.encode(p.buf[at:])
		batches++
	}
	if err := l.writeShared(s, p.buf[:p.size], p.pos); err != nil {
		return err
	}
	s.pos = p.pos + int64(p.size)
	s.batches += batches - p.batches
	p.batches = batches
	l.used.Store(s.pos)
	l.activeNext = next
	l.batches.Add(1)
	l.records.Add(uint64(b.count))
	l.bytes.Add(uint64(p.size))
	l.setWritten(next - 1)
	return nil
}

// writeShared writes a page that several commits share, or the end of such a page, in a way that
// killing the process cannot tear. It releases fileMu while it waits for disk space, because a
// checkpoint that may free space syncs the log first.
func (l *Log) writeShared(s *segment, b []byte, pos int64) error {
	defer l.watch.end(l.watch.begin(watchWrite, "write", s.path))
	waits := false
	err := l.withRoom(func() error {
		if waits {
			l.fileMu.Lock()
		}
		err := s.file.WritePage(b, pos)
		waits = vfs.IsNoSpace(err)
		if waits {
			l.fileMu.Unlock()
		}
		return err
	})
	if waits {
		l.fileMu.Lock()
	}
	return err
}
