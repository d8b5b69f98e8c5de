package wal

import (
	"fmt"
	"math"
	"time"

	"petiole/storage"
)

// Appending copies a record only once, into the buffer of the batch being filled. That buffer is
// later written to the file as it is.

// Append adds one record, the concatenation of parts, to the open batch and returns its LSN. It
// copies the parts. It starts no commit, unless it must wait because MaxPending is exceeded.
// OnCommit receives the tag with the record.
//
// The record is not safe until OnCommit has received it.
func (l *Log) Append(g storage.GroupID, tag any, parts ...[]byte) (storage.LSN, error) {
	return l.append(g, tag, plain, 0, parts)
}

// AppendLazy is like AppendUrgent, for records that no caller waits for. The next commit includes
// them. If none comes, they are committed after LazyDelay. AppendLazy never blocks.
func (l *Log) AppendLazy(g storage.GroupID, tag any, parts ...[]byte) (storage.LSN, error) {
	return l.append(g, tag, lazy, 0, parts)
}

// AppendUrgent is like Append, for records that must get through when the disk is full, such as
// those that free space. It may use the segments reserved for them (Options.Reserve), and fails
// with ErrNoSpace only when those are used up as well.
func (l *Log) AppendUrgent(g storage.GroupID, tag any, parts ...[]byte) (storage.LSN, error) {
	return l.append(g, tag, urgent, 0, parts)
}

// AppendEntry is like AppendUrgent, for records from another node. It never waits for earlier
// records to be applied or for disk space, so that one slow node does not block its cluster.
func (l *Log) AppendEntry(g storage.GroupID, tag any, parts ...[]byte) (storage.LSN, error) {
	return l.append(g, tag, entry, 0, parts)
}

// TryAppend is like AppendEntry, but never touches the disk, so it may be called under locks and
// from OnCommit. It fails with ErrNoSpace unless the files already allocated have room for the
// record with at least keep bytes to spare. [Log.Grow] adds a file.
func (l *Log) TryAppend(g storage.GroupID, tag any, keep int64, parts ...[]byte) (storage.LSN, error) {
	need, err := recordSize(g, parts)
	if err != nil {
		return 0, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.usable(); err != nil {
		return 0, err
	}
	defer l.wakeAllocator()
	if l.roomAllocated() < int64(need)+keep || !l.makeRoom(need, entry) {
		return 0, ErrNoSpace
	}
	return l.put(g, tag, need, parts), nil
}

// recordSize checks a record and returns its size, header included.
func recordSize(g storage.GroupID, parts [][]byte) (int, error) {
	n := 0
	for _, p := range parts {
		n += len(p)
	}
	if n > MaxRecord {
		return 0, fmt.Errorf("append a record of %d bytes: %w (at most %d bytes)", n, ErrTooLarge, MaxRecord)
	}
	if g == 0 || g > math.MaxUint32 {
		return 0, fmt.Errorf("wal: append to group %d", g)
	}
	return recordHeaderSize + n, nil
}

func (l *Log) append(g storage.GroupID, tag any, c class, delay time.Duration, parts [][]byte) (storage.LSN, error) {
	need, err := recordSize(g, parts)
	if err != nil {
		return 0, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for {
		if err := l.usable(); err != nil {
			return 0, err
		}
		if c.waits() && l.unapplied > 0 && l.unapplied+int64(need) > l.o.MaxPending {
			l.kick()
			l.blocked++
			l.space.Wait()
			l.blocked--
			continue
		}
		if l.makeRoom(need, c) {
			l.schedule(c, delay)
			return l.put(g, tag, need, parts), nil
		}
		if err := l.waitRoom(need, c); err != nil {
			return 0, err
		}
	}
}

// put copies a record into the batch being filled. need is the record's size in bytes. makeRoom
// must have succeeded.
func (l *Log) put(g storage.GroupID, tag any, need int, parts [][]byte) storage.LSN {
	p, n := l.pend, need-recordHeaderSize
	b, dst := l.reserve(need)
	last := l.lastSeqs.next(l.next, g, l.o.Messages, parts)
	putRecordHeader(dst, n, g, last)
	data := dst[recordHeaderSize:]
	at := 0
	for _, part := range parts {
		at += copy(data[at:], part)
	}
	lsn := l.next
	l.next++
	b.count++
	b.payload += need
	p.last = lsn
	p.bytes += int64(need)
	l.unapplied += int64(need)
	p.recs = append(p.recs, Record{LSN: lsn, Group: g, Last: last, Data: data[:n:n], Tag: tag})
	l.newest = p
	return lsn
}

// batch is a group of consecutive records that are written under one header.
type batch struct {
	buf     []byte // the batch header and the records; closeBatch pads it to whole sectors
	first   storage.LSN
	count   uint32
	payload int // bytes of records in buf
}

// reserve returns the batch that takes the next record, and the part of the batch's buffer for that
// record. need is the record's size in bytes. makeRoom must have succeeded. Batches are consecutive
// parts of one large buffer (the slab), so they waste no memory except padding. A large record gets
// its own buffer.
func (l *Log) reserve(need int) (*batch, []byte) {
	p := l.pend
	if l.open {
		b := &p.batches[len(p.batches)-1]
		n := len(b.buf)
		b.buf = b.buf[:n+need]
		return b, b.buf[n:]
	}
	size := int(roundUp(int64(batchHeaderSize + need)))
	var buf []byte
	if size > l.slabLen()/2 {
		buf = make([]byte, size)
		l.plan.pos += batchRoom(int64(size))
	} else {
		if size > len(l.slab)-l.slabOff {
			l.slab, l.slabOff = make([]byte, l.slabLen()), 0
		}
		buf = l.slab[l.slabOff:]
		l.open = true
	}
	p.batches = append(p.batches, batch{buf: buf[:batchHeaderSize+need], first: l.next})
	b := &p.batches[len(p.batches)-1]
	if !l.open {
		b.buf = buf // no more records will join this batch, so include its padding
		return b, buf[batchHeaderSize : batchHeaderSize+need]
	}
	return b, b.buf[batchHeaderSize:]
}

// slabLen returns the size of the large buffer that consecutive batches share. It is small enough
// that a batch as large as the whole buffer fits into a segment.
func (l *Log) slabLen() int {
	return int(min(slabSize, l.o.SegmentSize-minSegmentFor(0)))
}

// closeBatch pads the batch being filled to whole sectors. Later records start a new batch.
func (l *Log) closeBatch() {
	if !l.open {
		return
	}
	b := &l.pend.batches[len(l.pend.batches)-1]
	n := int(roundUp(int64(len(b.buf))))
	b.buf = b.buf[:n:n]
	l.slabOff += n
	l.plan.pos += int64(n)
	l.open = false
	l.wakeAllocator()
}
