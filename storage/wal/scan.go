package wal

import (
	"bytes"
	"errors"
	"fmt"
	"io"

	"petiole/storage"
	"petiole/storage/vfs"
)

const (
	// readChunk is how much a scan reads at once.
	readChunk = 1 << 20
	// badBlock is the number of bytes skipped for each read error.
	badBlock = 4096
	// maxBadBlocks is the most unreadable blocks that a scan treats as damage and skips. With more,
	// the scan fails: the disk itself is not working, and its data must not be discarded because of
	// that.
	maxBadBlocks = 64
)

// scanner reads the batches of one segment in order.
type scanner struct {
	r     io.ReaderAt
	size  int64 // file size
	limit int64 // offset that batches cannot go past
	num   uint64
	epoch uint64
	seed  uint32
	pos   int64       // offset of the next batch
	next  storage.LSN // first LSN of the next batch
	// fresh makes each read use a new buffer, so that returned payloads stay valid.
	fresh bool

	buf []byte // file contents starting at off
	off int64
	bad []int64 // offsets of unreadable blocks, which are zeros in buf
	why error   // the last read error
}

func newScanner(r io.ReaderAt, size int64, h *segmentHeader) *scanner {
	return &scanner{
		r: r, size: size, limit: batchLimit(size, h), num: h.num, epoch: h.epoch, seed: epochSeed(h.epoch),
		pos: segmentHeaderSize, next: h.first,
	}
}

// window returns the n bytes at pos, or fewer at the end of the file.
func (s *scanner) window(pos, n int64) ([]byte, error) {
	n = min(n, s.size-pos)
	if n <= 0 {
		return nil, nil
	}
	if at := pos - s.off; at >= 0 && at+n <= int64(len(s.buf)) {
		return s.buf[at : at+n : at+n], nil
	}
	want := min(max(n, readChunk), s.size-pos)
	if s.fresh || int64(cap(s.buf)) < want {
		s.buf = make([]byte, want)
	}
	s.buf, s.off = s.buf[:want], pos
	if m, err := s.r.ReadAt(s.buf, pos); int64(m) < want {
		if err == nil || err == io.EOF {
			s.buf = nil
			return nil, io.ErrUnexpectedEOF
		}
		if err := s.readAround(err); err != nil {
			s.buf = nil
			return nil, err
		}
	}
	return s.buf[:n:n], nil
}

// readAround fills buf block by block after a read error, with zeros for the
// blocks that cannot be read.
func (s *scanner) readAround(err error) error {
	if !vfs.IsMediaError(err) {
		return err
	}
	s.why = err
	for at := int64(0); at < int64(len(s.buf)); {
		end := min(at+badBlock-(s.off+at)%badBlock, int64(len(s.buf)))
		if n, err := s.r.ReadAt(s.buf[at:end], s.off+at); int64(n) < end-at {
			if !vfs.IsMediaError(err) {
				return err
			}
			clear(s.buf[at:end])
			if k := len(s.bad); k == 0 || s.bad[k-1] < s.off+at {
				s.bad = append(s.bad, s.off+at)
			}
			if len(s.bad) > maxBadBlocks {
				return fmt.Errorf("more than %d places cannot be read: %w", maxBadBlocks, errors.Join(err, s.why))
			}
		}
		at = end
	}
	return nil
}

// unreadable reports whether any block in [pos, end) could not be read.
func (s *scanner) unreadable(pos, end int64) bool {
	for _, b := range s.bad {
		if b < end && b+badBlock-b%badBlock > pos {
			return true
		}
	}
	return false
}

// step reads the batch at s.pos and advances past it. It does not verify the records. If there is
// no valid batch or footer with the expected LSN, the result bad gives the reason and s.pos is
// unchanged. For a footer, the payload is nil and s.pos is unchanged too. err is a read error.
func (s *scanner) step() (h batchHeader, payload []byte, bad string, err error) {
	b, err := s.window(s.pos, batchHeaderSize)
	if err != nil {
		return h, nil, "", err
	}
	h, ok := decodeBatchHeader(b, s.epoch, s.num)
	switch {
	case !ok && s.unreadable(s.pos, s.pos+batchHeaderSize):
		return h, nil, fmt.Sprintf("no valid batch header (%v)", s.why), nil
	case !ok:
		return h, nil, "no valid batch header", nil
	case h.first != s.next:
		return h, nil, "batch with an LSN out of order", nil
	case h.kind == kindFooter:
		if h.length > s.pos {
			return h, nil, "footer of a longer segment", nil
		}
		return h, nil, "", nil
	case h.length > s.limit-s.pos-batchHeaderSize || h.size() > s.limit-s.pos:
		return h, nil, "batch reaches beyond the end of the segment", nil
	}
	b, err = s.window(s.pos, batchHeaderSize+h.length)
	if err != nil {
		return h, nil, "", err
	}
	s.pos += h.size()
	s.next = h.last() + 1
	return h, b[batchHeaderSize:], "", nil
}

// resync skips the damage at pos: it advances to the next valid batch header that belongs to this
// segment and continues its LSNs. If there is none, it returns false and s.pos is unchanged.
func (s *scanner) resync(pos int64) (bool, error) {
	for ; pos+batchHeaderSize <= s.limit; pos += sectorSize {
		b, err := s.window(pos, batchHeaderSize)
		if err != nil {
			return false, err
		}
		if h, ok := decodeBatchHeader(b, s.epoch, s.num); ok && h.kind != kindFooter && h.first >= s.next && h.size() <= s.limit-pos {
			s.pos, s.next = pos, h.first
			return true, nil
		}
	}
	return false, nil
}

// remains searches for this segment's batch headers from pos on, and stops once it finds none
// within window bytes. It reports whether it found any, and the highest LSN that they record as
// durable.
func (s *scanner) remains(pos, window int64) (any bool, durable storage.LSN, err error) {
	for end := pos + window; pos+batchHeaderSize <= min(end, s.size); pos += sectorSize {
		b, err := s.window(pos, batchHeaderSize)
		if err != nil {
			return any, durable, err
		}
		if !bytes.Equal(b[:4], []byte(batchMagic)) {
			continue
		}
		h, ok := decodeBatchHeader(b, s.epoch, s.num)
		if !ok || h.kind == kindFooter && pos+sectorSize != s.size {
			continue // another segment's header, or a misplaced footer
		}
		any, durable = true, max(durable, h.durable)
		end = pos + min(h.length, s.size) + window
		if h.flags&markLarge != 0 {
			end = s.size
		}
	}
	return any, durable, nil
}

// tail describes the end of the log's last segment, as scanTail found it.
type tail struct {
	end     int64       // offset where the log's batches end
	next    storage.LSN // the LSN after those batches
	batches uint32
	// durable is the highest LSN known to have been synced. Later records may be only in the page
	// cache, and must be rewritten.
	durable storage.LSN
	redo    int64  // offset of the first batch that is not known to be durable, and so must be rewritten
	torn    bool   // the remains of an incomplete batch lie at the offset end
	closed  bool   // the segment ends with the empty batch that Close writes, and has no incomplete batch
	empty   bool   // the segment has no batch, not even an incomplete one
	damage  string // description of damage that a power cut does not explain
	at      int64  // offset of the first such damage
	// more is the number of records that may follow in an unreadable part of the segment.
	more int64
}

// scanTail finds the end of the log's last segment, which was being written when the program or the
// machine stopped.
//
// An incomplete batch was either torn by a power cut, and so never reported durable, or damaged
// later. The durable LSN in every batch header distinguishes the two cases. If a later intact
// header records the batch as synced, a power cut cannot have torn it. That is damage: Replay
// reports it, and the log continues after it. Otherwise the batch is cut off with everything after
// it. The segment's summary gives the same evidence, even when no later header survives.
func scanTail(r io.ReaderAt, size int64, h *segmentHeader) (tail, error) {
	s := newScanner(r, size, h)
	t := tail{durable: h.first - 1}
	summary, err := readSummary(r, h)
	if err != nil {
		return t, err
	}
	if summary != nil {
		t.durable = max(t.durable, summary.Next-1)
	}
	type mark struct {
		pos  int64
		last storage.LSN
	}
	var unsynced []mark // batches with records that are not known to be durable
	seen := func(durable storage.LSN) {
		t.durable = max(t.durable, durable)
		for len(unsynced) > 0 && unsynced[0].last <= t.durable {
			unsynced = unsynced[1:]
		}
	}
	damaged := func(pos int64, reason string) {
		if t.damage == "" {
			t.damage, t.at = reason, pos
		}
	}
	var recs []Record
	var lost []Lost
	large := false                     // the previous batch announced that a large batch comes next
	looked, behind := false, t.durable // behind: the highest LSN that any header after the first bad batch records as synced
	for {
		pos, next := s.pos, s.next
		b, payload, bad, err := s.step()
		if err != nil {
			return t, err
		}
		complete := bad == ""
		if complete && b.kind == kindFooter {
			// The scan has met a footer before the end of the file. So the segment is complete, and
			// its file just was not truncated to the used length.
			t.durable = b.durable
			t.end, t.next, t.redo = s.pos, s.next, s.pos
			return t, nil
		}
		if complete && b.kind == kindRecords {
			recs, lost = decodeRecords(recs[:0], lost[:0], payload, &b, s.seed)
			complete = len(lost) == 0
			clear(recs)
		}
		if complete {
			t.batches++
			t.closed, large = b.flags&markClosing != 0, b.flags&markLarge != 0
			if b.kind == kindRecords {
				unsynced = append(unsynced, mark{pos, b.last()})
			}
			seen(b.durable)
			continue
		}
		if !looked {
			looked = true
			// After the empty batch that Close writes, a restarted log first writes and syncs
			// another empty batch, and only then anything else. So a short search is enough to tell
			// a cleanly closed log from one in which that second batch is damaged.
			window := int64(scanWindow)
			switch {
			case t.closed:
				window = readChunk
			case large:
				window = size
			}
			torn, durable, err := s.remains(pos, window)
			if err != nil {
				return t, err
			}
			t.torn, behind = torn, max(behind, durable)
		}
		// An unreadable batch is damage, not a torn write.
		gone := s.unreadable(pos, max(s.pos, pos+batchHeaderSize))
		if behind >= next || gone {
			if bad == "" {
				damaged(pos, lost[0].Reason)
				t.batches++
				unsynced = append(unsynced, mark{pos, b.last()})
				seen(b.durable)
				continue
			}
			damaged(pos, bad)
			found, err := s.resync(pos)
			if err != nil {
				return t, err
			}
			if found && (s.next <= behind+1 || gone) {
				continue
			}
			// End the log here. Later batches are not known to be durable, and must not be replayed
			// after a gap.
			next = max(next, behind+1)
			if gone && !found {
				t.more = (size - pos) / recordHeaderSize
			}
		}
		seen(behind)
		t.end, t.next, t.redo = pos, next, pos
		t.empty = t.batches == 0 && !t.torn
		t.closed = t.closed && !t.torn
		if len(unsynced) > 0 {
			t.redo = unsynced[0].pos
		}
		return t, nil
	}
}
