package wal

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"petiole/storage"
	"petiole/storage/vfs"
)

// SegmentSummary states that all records with LSNs below Next were durable, and lists the last
// message sequence of their groups at that point. If such records are damaged, the summary shows
// how many sequences a group lost, even when the group has no later record.
type SegmentSummary struct {
	Next storage.LSN
	// CompleteFrom is the LSN from which Groups is complete: every record in [CompleteFrom, Next)
	// belongs to a listed group or to the meta group.
	CompleteFrom storage.LSN
	// Groups lists the groups with the newest records, in ascending order. It omits groups that do
	// not fit, and groups that the log does not track.
	Groups []GroupLast
}

// GroupLast holds a group and the low 32 bits of its last sequence.
type GroupLast struct {
	Group storage.GroupID
	Last  uint32
}

// Last returns the low 32 bits of a group's last sequence, if the summary lists the group.
func (n *SegmentSummary) Last(g storage.GroupID) (uint32, bool) {
	i, ok := slices.BinarySearchFunc(n.Groups, g, func(e GroupLast, g storage.GroupID) int { return cmp.Compare(e.Group, g) })
	if !ok {
		return 0, false
	}
	return n.Groups[i].Last, true
}

// String describes the summary for an operator.
func (n *SegmentSummary) String() string {
	s := fmt.Sprintf("every record below LSN %d is safe on disk; ", n.Next)
	if len(n.Groups) == 0 {
		return s + fmt.Sprintf("none from LSN %d on belongs to a stream", n.CompleteFrom)
	}
	s += fmt.Sprintf("those from LSN %d on belong only to these streams, whose last messages are", n.CompleteFrom)
	for i, g := range n.Groups {
		if i > 0 {
			s += ","
		}
		s += fmt.Sprintf(" %d in group %d", g.Last, g.Group)
	}
	return s + " (sequences modulo 2^32)"
}

// encode encodes the summary for the segment with header h, padded to whole sectors.
func (n *SegmentSummary) encode(h *segmentHeader) []byte {
	groups := n.Groups[:min(len(n.Groups), summaryGroups)]
	end := summaryHeaderSize + 8*len(groups)
	b := make([]byte, roundUp(int64(end)))
	le := binary.LittleEndian
	copy(b, summaryMagic)
	le.PutUint64(b[8:], h.epoch)
	le.PutUint64(b[16:], h.num)
	le.PutUint64(b[24:], uint64(n.Next))
	le.PutUint64(b[32:], uint64(n.CompleteFrom))
	le.PutUint32(b[40:], uint32(len(groups)))
	for i, g := range groups {
		le.PutUint32(b[summaryHeaderSize+8*i:], uint32(g.Group))
		le.PutUint32(b[summaryHeaderSize+8*i+4:], g.Last)
	}
	le.PutUint32(b[4:], crc32.Checksum(b[8:end], castagnoli))
	return b
}

// decodeSummary decodes the summary of the segment with header h. It returns nil if b holds no
// intact one. A summary is written in place, so a power cut may have torn it.
func decodeSummary(b []byte, h *segmentHeader) *SegmentSummary {
	le := binary.LittleEndian
	if len(b) < summaryHeaderSize || string(b[:4]) != summaryMagic || le.Uint64(b[8:]) != h.epoch || le.Uint64(b[16:]) != h.num {
		return nil
	}
	count := le.Uint32(b[40:])
	if count > summaryGroups || len(b) < summaryHeaderSize+8*int(count) {
		return nil
	}
	end := summaryHeaderSize + 8*int(count)
	if le.Uint32(b[4:]) != crc32.Checksum(b[8:end], castagnoli) {
		return nil
	}
	n := &SegmentSummary{Next: storage.LSN(le.Uint64(b[24:])), CompleteFrom: storage.LSN(le.Uint64(b[32:])), Groups: make([]GroupLast, count)}
	for i := range n.Groups {
		e := b[summaryHeaderSize+8*i:]
		n.Groups[i] = GroupLast{storage.GroupID(le.Uint32(e)), le.Uint32(e[4:])}
		if i > 0 && n.Groups[i-1].Group >= n.Groups[i].Group {
			return nil
		}
	}
	if n.Next < h.first || n.CompleteFrom > n.Next {
		return nil
	}
	return n
}

// readSummary reads a segment's summary. It returns nil if there is no intact one.
func readSummary(r io.ReaderAt, h *segmentHeader) (*SegmentSummary, error) {
	b := make([]byte, summarySize)
	n, err := readAt(r, b, summaryOffset)
	if err != nil && !vfs.IsMediaError(err) {
		return nil, err
	}
	if err != nil {
		return nil, nil // ignore the read error: an unreadable summary loses no records
	}
	return decodeSummary(b[:n], h), nil
}

// summary returns the segment summary as of the last written batch. All written batches must be
// durable. The caller is the log's current writer and does not hold mu.
func (l *Log) summary() *SegmentSummary {
	type known struct {
		GroupLast
		used storage.LSN
	}
	next := l.activeNext
	l.mu.Lock()
	list := make([]known, 0, len(l.lastSeqs.groups))
	for g, s := range l.lastSeqs.groups {
		list = append(list, known{GroupLast{g, s.seq}, s.used})
	}
	quiet := l.lastSeqs.lastUnknown + 1
	// Collect the records that are not written yet. They can be read after mu is released, because
	// no other goroutine writes the log meanwhile.
	unwritten := [][]Record{l.pend.recs[:len(l.pend.recs):len(l.pend.recs)]}
	if l.inflight != nil {
		unwritten = append(unwritten, l.inflight.recs)
	}
	l.mu.Unlock()

	later := map[storage.GroupID]uint32{} // for each group, how many sequences the unwritten records take, which the summary must not include
	for _, recs := range unwritten {
		for i := range recs {
			if r := &recs[i]; r.LSN >= next && l.o.Messages != nil && len(r.Data) > 0 {
				later[r.Group] += uint32(l.o.Messages(r.Data))
			}
		}
	}
	slices.SortFunc(list, func(a, b known) int { return cmp.Compare(b.used, a.used) })
	if len(list) > summaryGroups {
		quiet = max(quiet, list[summaryGroups].used+1)
		list = list[:summaryGroups]
	}
	n := &SegmentSummary{Next: next, CompleteFrom: min(quiet, next), Groups: make([]GroupLast, len(list))}
	for i, k := range list {
		n.Groups[i] = GroupLast{k.Group, k.Last - later[k.Group]}
	}
	slices.SortFunc(n.Groups, func(a, b GroupLast) int { return cmp.Compare(a.Group, b.Group) })
	return n
}

// writeSummary overwrites the active segment's summary. It needs no sync, because losing it loses
// no records. The caller is the log's current writer and does not hold mu.
func (l *Log) writeSummary() error {
	s := l.active
	defer l.watch.end(l.watch.begin(watchWrite, "write", s.path))
	if _, err := s.file.WriteAt(l.summary().encode(&s.hdr), summaryOffset); err != nil && !vfs.IsNoSpace(err) {
		return err
	}
	l.recorded = uint64(l.activeNext - 1)
	return nil
}

// armIdle sets the timer after which an idle log writes a segment summary. With a long
// SyncInterval, summaries are written no more often than syncs, because each costs as much as a
// sync.
func (l *Log) armIdle() {
	l.idleArmed, l.idleSeen = true, l.durable.Load()
	l.idle.Reset(max(SummaryDelay, l.o.SyncInterval))
}

// summaryDue writes a summary if the log has been idle since the timer was set.
func (l *Log) summaryDue() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.idleArmed = false
	d := l.durable.Load()
	switch {
	case l.err != nil || l.closing:
		return
	case l.writing || d != l.idleSeen || d != l.written.Load():
		l.armIdle()
		return
	case len(l.pend.recs) > 0: // the header of their batch does the summary's job, so they are deferred no longer
		if l.pend.deferred > 0 {
			l.kick()
		}
		l.armIdle()
		return
	}
	if l.recorded >= d || l.active.sealed {
		return // no summary is needed: a header already records this durable LSN, or the next segment's summary will
	}
	l.writing = true
	l.mu.Unlock()
	err := l.writeSummary()
	l.mu.Lock()
	l.writing = false
	l.closeWait()
	if err != nil {
		l.fail(err)
		return
	}
	l.passOnWriter()
}
