package wal

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"petiole/storage"
	"petiole/storage/vfs"
)

const (
	liveSuffix    = ".wal"
	spareSuffix   = ".spare"    // a file ready to become a segment: newly preallocated, or a trimmed segment kept for reuse
	newSuffix     = ".new"      // being created
	damagedSuffix = ".damaged-" // quarantined; followed by Unix seconds
)

// segment is one file of the log. Once the segment is sealed (has its footer), only the fields pos,
// batches, damaged and file may change.
type segment struct {
	hdr           segmentHeader
	path          string
	size          int64 // file size
	sealed        bool
	end           int64       // offset where the batches end; not updated while the segment is active
	next          storage.LSN // the LSN after those batches
	gap           *Lost       // records missing between the previous segment and this one
	reconstructed bool        // the header was reconstructed from batch headers
	// missingFooter is set if the segment has no footer although it is not the last. The field end
	// is then only an upper bound, and the field next comes from the following segment's header.
	missingFooter bool

	// damaged makes Trim quarantine the file. Open and Replay set it before the log is in use.
	damaged bool
	// copyOnWrite is set if overwriting the file needs new space. Such a file is not recycled.
	copyOnWrite bool
	// images counts the open SegmentImages, under Log.mu. A file that has one is not recycled.
	images int
	// held matters for a reused file, which may still contain records from its earlier use in parts
	// not overwritten since. It is the lowest LSN that such a record can have. A new segment copies
	// it from spareFile.holds. For a segment found by Open it is 1, because the earlier use is
	// unknown.
	held storage.LSN

	// These fields are used only for the active segment, and only by the log's current writer.
	file    vfs.File
	pos     int64 // where the next batch goes
	batches uint32
	blank   int64 // offset of the preallocated part that was never written; at least size if there is none
	full    bool  // the next record must start a new segment
	begun   time.Time
}

func segmentName(num uint64, suffix string) string { return fmt.Sprintf("%016x%s", num, suffix) }

// parseSegmentName is the reverse of segmentName.
func parseSegmentName(name, suffix string) (uint64, bool) {
	s, ok := strings.CutSuffix(name, suffix)
	if !ok || len(s) != 16 || s != strings.ToLower(s) {
		return 0, false
	}
	n, err := strconv.ParseUint(s, 16, 64)
	return n, err == nil && n > 0
}

// tailRoom is the space kept free at the end of a segment. It is three sectors: one for the empty
// batch written when the log is opened, one for the empty batch written when it is closed, and one
// for the footer.
const tailRoom = 3 * sectorSize

// room returns the offset in the segment at which the space for batches ends.
func (s *segment) room() int64 {
	if s.sealed || s.full {
		return 0
	}
	return s.size - tailRoom
}

// fits reports whether a batch of the given size can be written.
func (s *segment) fits(size int64) bool { return s.pos+size <= s.room() }

// fitsMark reports whether the segment has room for a mark, which is a one-sector batch without
// records.
func (s *segment) fitsMark(closing bool) bool {
	end := s.room() + sectorSize
	if closing {
		end += sectorSize
	}
	return s.room() > 0 && s.pos+sectorSize <= end
}

// minSegmentFor returns the smallest segment size that holds a batch of the given size.
func minSegmentFor(batch int64) int64 { return segmentHeaderSize + batch + tailRoom }

// batchLimit returns the offset that batches cannot go past in a file of the given size. That is
// the footer's offset, unless the file was truncated.
func batchLimit(size int64, h *segmentHeader) int64 {
	if size < h.length {
		return size
	}
	return size - sectorSize
}

// errDirFull means that there is no space for another directory entry. The operation can be
// retried.
var errDirFull = errors.New("no room in the log's directory")

// createSegment turns a preallocated spare file into a segment. It syncs the header before the file
// gets its ".wal" name, so every segment has one. The header has a new random ID (epoch), so the
// file's old contents cannot be mistaken for records. prev is the LSN that follows the previous
// segment. A summary that is not nil is written with the header.
func (l *Log) createSegment(spare spareFile, num uint64, prev, first storage.LSN, summary *SegmentSummary) (*segment, error) {
	s := &segment{
		hdr: segmentHeader{
			version: formatVersion, num: num, first: first, prev: prev,
			logID: l.logID, length: spare.size, created: time.Now().UnixNano(),
		},
		path: filepath.Join(l.o.Dir, segmentName(num, liveSuffix)), size: spare.size,
		pos: segmentHeaderSize, end: segmentHeaderSize, next: first, blank: spare.size, held: spare.holds,
	}
	if spare.fresh {
		s.blank = s.pos
	}
	if l.o.OnTrim != nil {
		s.hdr.flags |= headerTrimsReported
	}
	var epoch [8]byte
	rand.Read(epoch[:])
	s.hdr.epoch = binary.LittleEndian.Uint64(epoch[:])

	f, err := l.o.FS.Open(spare.path, false)
	if err != nil {
		return nil, err
	}
	closeOn := func(err error) (*segment, error) { return nil, errors.Join(err, f.Close()) }
	header := s.hdr.encode()
	if summary != nil {
		copy(header[summaryOffset:], summary.encode(&s.hdr))
	}
	if err := l.writeAt(f, header, 0); err != nil {
		return closeOn(err)
	}
	if err := f.Sync(); err != nil {
		return closeOn(err)
	}
	// Some systems do not rename open files.
	if err := f.Close(); err != nil {
		return nil, err
	}
	if err := l.o.FS.Rename(spare.path, s.path); err != nil {
		if vfs.IsNoSpace(err) {
			err = fmt.Errorf("%w: %w", errDirFull, err)
		}
		return nil, err
	}
	if err := l.syncDir(); err != nil {
		return nil, err
	}
	if s.file, err = l.o.FS.Open(s.path, false); err != nil {
		return nil, err
	}
	s.copyOnWrite = !s.file.InPlace()
	if s.copyOnWrite {
		s.blank = s.size // mark the whole file as written, which disables clearAhead: zeroing ahead gains nothing with copy-on-write
	}
	return s, nil
}

// syncDir makes the creations, renames and removals in the log's directory durable.
func (l *Log) syncDir() error {
	return l.o.FS.SyncDir(l.o.Dir)
}

// seal writes and syncs the segment's footer, and closes the file. next is the LSN that follows the
// segment. All batches and the next segment must be durable. If shorten is set, seal also truncates
// the file's unused space.
func (l *Log) seal(s *segment, next storage.LSN, shorten bool) error {
	if shorten && s.pos+sectorSize < s.size {
		if err := s.file.Truncate(s.pos + sectorSize); err != nil {
			return err
		}
		s.size = s.pos + sectorSize
	}
	s.size = max(s.size, s.pos+sectorSize) // make room for the footer if the file was truncated after the last batch
	s.end, s.next = s.pos, next
	b := make([]byte, sectorSize)
	footer := batchHeader{
		kind: kindFooter, epoch: s.hdr.epoch, num: s.hdr.num, log: logWord(s.hdr.logID),
		first: s.next, durable: s.next - 1, length: s.end, count: s.batches,
	}
	footer.encode(b)
	if err := l.writeAt(s.file, b, s.size-sectorSize); err != nil {
		return err
	}
	if err := s.file.Sync(); err != nil {
		return err
	}
	s.sealed = true
	return s.closeFile()
}

// closeFile closes the file if it is open.
func (s *segment) closeFile() error {
	if s.file == nil {
		return nil
	}
	f := s.file
	s.file = nil
	return f.Close()
}

// readSegment reads the header and footer of the file at path. num is the number in its name.
// damage describes any damage, and the segment is nil if it is unusable. err wraps ErrFormat, or is
// a read error.
func readSegment(r io.ReaderAt, path string, size int64, num uint64) (s *segment, damage, err error) {
	s = &segment{path: path, size: size &^ (sectorSize - 1)}
	s.hdr, damage, err = readHeader(r, path, s.size, num)
	switch {
	case err != nil:
		return nil, nil, err
	case damage != nil && s.hdr.epoch == 0:
		return nil, damage, nil
	case s.hdr.num != num:
		return nil, &CorruptError{path, 16, fmt.Sprintf("the header is that of segment %016x", s.hdr.num)}, nil
	case s.size < segmentHeaderSize+sectorSize:
		return nil, &CorruptError{path, size, "the file is truncated"}, nil
	case s.size != size && damage == nil:
		damage = &CorruptError{path, size, "the file is truncated"}
	}
	s.reconstructed = s.hdr.created == 0
	s.end, s.next, s.pos = segmentHeaderSize, s.hdr.first, segmentHeaderSize
	b := make([]byte, sectorSize)
	if _, err := readAt(r, b, s.size-sectorSize); err != nil {
		if !vfs.IsMediaError(err) {
			return nil, nil, err
		}
		if damage == nil {
			damage = &CorruptError{path, s.size - sectorSize, "the footer cannot be read: " + err.Error()}
		}
		return s, damage, nil
	}
	if h, ok := decodeBatchHeader(b, s.hdr.epoch, num); ok && h.kind == kindFooter && h.length <= s.size-sectorSize && h.first >= s.hdr.first {
		s.sealed, s.end, s.next, s.batches = true, h.length, h.first, h.count
	}
	return s, damage, nil
}

// readHeader reads the segment header. It tries the first copy, then the second, and then
// reconstructs the header from a batch header. If all three fail, h.epoch is 0.
func readHeader(r io.ReaderAt, path string, size int64, num uint64) (h segmentHeader, damage, err error) {
	b := make([]byte, sectorSize)
	for _, off := range []int64{0, secondHeader} {
		n, err := readAt(r, b, off)
		var herr error
		if err != nil && !vfs.IsMediaError(err) {
			return h, nil, err
		}
		if err != nil {
			herr = &CorruptError{path, off, "the segment header cannot be read: " + err.Error()}
		} else {
			h, herr = decodeSegmentHeader(path, b[:n])
		}
		switch {
		case errors.Is(herr, ErrFormat):
			return h, nil, herr
		case herr == nil && damage != nil:
			return h, fmt.Errorf("%w (its second copy is intact)", damage), nil
		case herr == nil:
			return h, nil, nil
		case damage == nil:
			damage = herr
		}
	}
	s := &scanner{r: r, size: size}
	for pos := int64(segmentHeaderSize); pos+batchHeaderSize <= size; pos += sectorSize {
		b, err := s.window(pos, batchHeaderSize)
		if err != nil {
			return segmentHeader{}, nil, err
		}
		if bh, ok := decodeAnyBatchHeader(b, num); ok {
			h = segmentHeader{version: formatVersion, num: num, epoch: bh.epoch, first: bh.first, prev: bh.first, length: size}
			binary.LittleEndian.PutUint32(h.logID[:], bh.log)
			return h, damage, nil
		}
	}
	return segmentHeader{}, damage, nil
}

// readAt is like ReadAt, but a short read at the end of the file is not an error.
func readAt(r io.ReaderAt, b []byte, off int64) (int, error) {
	n, err := r.ReadAt(b, off)
	if err == io.EOF {
		err = nil
	}
	return n, err
}
