// Package spill stores the log records of an offline stream in a file in the stream's directory.
// The log, which all streams share, can then be trimmed.
package spill

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"

	"petiole/storage"
	"petiole/storage/vfs"
	"petiole/storage/wal"
)

// FileName is the spill file in a stream's directory. When the stream comes back online, it replays
// this file before the log:
//
//	┌ header ┐┌ record ┐┌ record ┐ …
//
//	0                    15           16                       20
//	┌────────────────────┬────────────┬────────────────────────┐
//	│ "petiole parked\n" │ version u8 │ crc32c of all before   │   header
//	│                    │            │ u32 LE                 │
//	└────────────────────┴────────────┴────────────────────────┘
//
//	0         4           8            16         20
//	┌─────────┬───────────┬────────────┬──────────┬────────┐
//	│ length  │ crc32c of │ LSN u64 LE │ last     │ data   │
//	│ of data │ all that  │            │ sequence │        │   record
//	│ u32 LE  │ follows   │            │ u32 LE   │        │
//	│         │ u32 LE    │            │          │        │
//	└─────────┴───────────┴────────────┴──────────┴────────┘
//
// A damaged header loses nothing: the records still start after it. The file may contain a record
// twice, and replay skips the second copy. The last sequence is copied from the log (see
// wal.Record), so the records after a damaged part show which sequences were lost. An unreadable
// part may also be a record whose write was interrupted. In that case the log still has the record.
const (
	FileName   = "parked.log"
	Magic      = "petiole parked\n"
	Version    = 1
	HeaderSize = 20 // bytes in the file's header, and in a record before its data
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Header returns the header of a file with the given version.
func Header(version byte) []byte {
	b := append([]byte(Magic), version)
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// versionOf returns the version of a file that starts with b, which has at least HeaderSize bytes.
// ok is false if the header is damaged.
func versionOf(b []byte) (version byte, ok bool) {
	sum := HeaderSize - 4
	version = b[sum-1]
	return version, bytes.Equal(b[:HeaderSize], Header(version))
}

// Writer appends records to a stream's spill file. It skips records that the file already has.
type Writer struct {
	fs    vfs.FS
	dir   string
	had   int64 // the file's size before this Writer added records
	end   int64 // the offset of the next write
	known map[key]struct{}
	buf   []byte
	open  vfs.File
	Added int
}

// NewWriter returns a Writer for the spill file in dir. The directory and the file are created on
// the first write.
func NewWriter(fs vfs.FS, dir string) *Writer { return &Writer{fs: fs, dir: dir} }

type key struct {
	lsn storage.LSN
	sum uint32
}

func (p *Writer) path() string { return filepath.Join(p.dir, FileName) }

// begin reads which records the file already has, so that Add can skip them. It does so only on its
// first call.
func (p *Writer) begin() error {
	if p.known != nil {
		return nil
	}
	p.known = map[key]struct{}{}
	var err error
	// New records are appended at the very end. Damaged parts, and the records after them, stay in
	// the file.
	p.had, err = Scan(p.path(), func(r *wal.Record, sum uint32) error {
		p.known[key{r.LSN, sum}] = struct{}{}
		return nil
	}, func(Gap) {})
	p.end = p.had
	if p.end == 0 {
		p.buf = append(p.buf, Header(Version)...)
	}
	return err
}

// Add appends a record, unless the file already has it.
func (p *Writer) Add(r *wal.Record) error {
	if err := p.begin(); err != nil {
		return err
	}
	at := len(p.buf)
	p.buf = binary.LittleEndian.AppendUint32(p.buf, uint32(len(r.Data)))
	p.buf = append(p.buf, 0, 0, 0, 0)
	p.buf = binary.LittleEndian.AppendUint64(p.buf, uint64(r.LSN))
	p.buf = binary.LittleEndian.AppendUint32(p.buf, r.Last)
	p.buf = append(p.buf, r.Data...)
	sum := crc32.Checksum(p.buf[at+8:], castagnoli)
	if _, has := p.known[key{r.LSN, sum}]; has {
		p.buf = p.buf[:at]
		return nil
	}
	binary.LittleEndian.PutUint32(p.buf[at+4:], sum)
	p.Added++
	if len(p.buf) > 1<<20 {
		return p.flush()
	}
	return nil
}

func (p *Writer) flush() (err error) {
	if p.open == nil {
		if err := p.fs.MkdirAll(p.dir); err != nil {
			return err
		}
		if p.open, err = p.fs.Open(p.path(), true); err != nil {
			return err
		}
	}
	if _, err = p.open.WriteAt(p.buf, p.end); err != nil {
		return err
	}
	p.end += int64(len(p.buf))
	p.buf = p.buf[:0]
	return nil
}

// Finish writes and syncs the added records, and closes the file.
func (p *Writer) Finish() (err error) {
	if p.Added > 0 {
		if err = p.flush(); err == nil {
			err = p.open.Sync()
		}
	}
	return p.Close(err)
}

// Close closes the file. If err is not nil, Close first removes the records that this Writer has
// added, and returns err.
func (p *Writer) Close(err error) error {
	if err != nil && p.open != nil {
		err = errors.Join(err, p.open.Truncate(p.had))
	}
	if p.open != nil {
		err = errors.Join(err, p.open.Close())
		p.open = nil
		if err == nil {
			err = p.fs.SyncDir(p.dir)
		}
	}
	return err
}

// Gap is an unreadable part of a file.
type Gap struct {
	Offset        int64
	After, Before storage.LSN // the gap lies after the record with the LSN After, and before the one with the LSN Before; 0 if there is no such record
	Room          uint64      // the most records that could fit in the gap; 0 if only the file's header is unreadable
}

// Scan calls fn for each record in a spill file. It calls the callback lost for each unreadable
// part between the records or after the last one. fn may keep the record's data. Scan returns the
// file's length. A missing file has no records.
func Scan(path string, fn func(r *wal.Record, sum uint32) error, lost func(Gap)) (size int64, err error) {
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	at := HeaderSize
	if len(b) < at {
		return 0, nil // the file's creation was interrupted
	}
	switch version, ok := versionOf(b); {
	case !ok:
		lost(Gap{})
	case version != Version:
		return 0, fmt.Errorf("%s is of version %d, this program knows version %d: %w", path, version, Version, storage.ErrFormat)
	}
	last, bad := storage.LSN(0), at // the previous record's LSN, and the offset where unreadable data would start
	miss := func(end int, next storage.LSN) {
		if bad < end {
			lost(Gap{int64(bad), last, next, uint64(max(1, (end-bad)/HeaderSize))})
		}
	}
	for at < len(b) {
		n, ok := record(b[at:], last)
		if !ok {
			at++
			continue
		}
		r := wal.Record{
			LSN: storage.LSN(binary.LittleEndian.Uint64(b[at+8:])), Last: binary.LittleEndian.Uint32(b[at+16:]),
			Data: b[at+HeaderSize : at+n : at+n],
		}
		miss(at, r.LSN)
		if err := fn(&r, binary.LittleEndian.Uint32(b[at+4:])); err != nil {
			return int64(len(b)), err
		}
		at += n
		last, bad = r.LSN, at
	}
	miss(len(b), 0)
	return int64(len(b)), nil
}

// record returns the length of the record at the start of b, and whether there is a valid one. last
// is the previous record's LSN, or 0 if that is unknown.
func record(b []byte, last storage.LSN) (n int, ok bool) {
	if len(b) < HeaderSize {
		return 0, false
	}
	data := int64(binary.LittleEndian.Uint32(b))
	if data > int64(len(b)-HeaderSize) || data > wal.MaxRecord {
		return 0, false
	}
	// Check the LSN first: that rules out most offsets at which no record starts, without computing
	// a checksum.
	lsn := storage.LSN(binary.LittleEndian.Uint64(b[8:]))
	if lsn == 0 || last != 0 && (lsn > last+1<<32 || last > lsn+1<<32) {
		return 0, false
	}
	n = HeaderSize + int(data)
	return n, crc32.Checksum(b[8:n], castagnoli) == binary.LittleEndian.Uint32(b[4:])
}
