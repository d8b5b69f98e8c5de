// Package parked keeps records of the log beside the files of a stream that cannot apply
// them for now, so that the log, which all streams share, does without them.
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

// FileName is the file in a stream's directory that keeps its records of the
// log while the stream is quarantined. It is read, before the log, when the
// stream serves again:
//
//	┌ head ┐┌ record ┐┌ record ┐ …
//
//	0                   15           16                       20
//	┌───────────────────┬────────────┬────────────────────────┐
//	│ "petiole parked\n" │ version u8 │ crc32c of all before   │   head
//	│                   │            │ u32 LE                 │
//	└───────────────────┴────────────┴────────────────────────┘
//
//	0         4           8            16         20
//	┌─────────┬───────────┬────────────┬──────────┬────────┐
//	│ length  │ crc32c of │ LSN u64 LE │ last     │ data   │
//	│ of data │ all that  │            │ sequence │        │   record
//	│ u32 LE  │ follows   │            │ u32 LE   │        │
//	│         │ u32 LE    │            │          │        │
//	└─────────┴───────────┴────────────┴──────────┴────────┘
//
// A head that is damaged costs nothing: records begin behind it all the same. The
// same record may be in it twice: the later ones of those are passed over.
// The last sequence is that of the log (see wal.Record), so that what lies behind
// damage tells which sequences it took. What cannot be read may also be what a
// stop left of a record that was being added: the log still has it then.
const (
	FileName   = "parked.log"
	Magic      = "petiole parked\n"
	Version    = 1
	HeaderSize = 20 // octets of the head, and of a record before its data
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Header makes the head of a file of some version.
func Header(version byte) []byte {
	b := append([]byte(Magic), version)
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

// versionOf returns the version of a file that begins with b, of HeadSize octets
// at least; false if they are damaged.
func versionOf(b []byte) (version byte, ok bool) {
	sum := HeaderSize - 4
	version = b[sum-1]
	return version, bytes.Equal(b[:HeaderSize], Header(version))
}

// Writer appends records to the file in a stream's directory, those that it
// does not have yet.
type Writer struct {
	fs    vfs.FS
	dir   string
	had   int64 // octets in the file at the beginning
	end   int64 // what has been written to
	known map[key]struct{}
	buf   []byte
	open  vfs.File
	Added int
}

// NewWriter returns a Writer for the file in a directory, which is made when there is
// something to add.
func NewWriter(fs vfs.FS, dir string) *Writer { return &Writer{fs: fs, dir: dir} }

type key struct {
	lsn storage.LSN
	sum uint32
}

func (p *Writer) path() string { return filepath.Join(p.dir, FileName) }

// begin looks at what the file has.
func (p *Writer) begin() error {
	if p.known != nil {
		return nil
	}
	p.known = map[key]struct{}{}
	var err error
	// What is behind damage, and the damage, stays where it is.
	p.had, err = Scan(p.path(), func(r *wal.Record, sum uint32) error {
		p.known[key{r.LSN, sum}] = struct{}{}
		return nil
	}, func(Gap) {})
	if p.end = p.had; p.end == 0 {
		p.buf = append(p.buf, Header(Version)...)
	}
	return err
}

// Add takes a record.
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

// Finish brings what was added to disk.
func (p *Writer) Finish() (err error) {
	if p.Added > 0 {
		if err = p.flush(); err == nil {
			err = p.open.Sync()
		}
	}
	return p.Close(err)
}

// Close closes the file. After an error, which it returns, nothing has been added.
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

// Gap is a place in a file that cannot be read.
type Gap struct {
	Offset        int64
	After, Before storage.LSN // records, 0 if there is none
	Room          uint64      // for so many records at most; 0: it is the head
}

// Scan calls fn for the records in a file, whose data is fn's to keep, and
// lost where some may be missing between them, or behind the last one. It returns
// the length of the file; one that is not there has no records.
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
		return 0, nil // it was being made
	}
	switch version, ok := versionOf(b); {
	case !ok:
		lost(Gap{})
	case version != Version:
		return 0, fmt.Errorf("%s is of version %d, this program knows version %d: %w", path, version, Version, storage.ErrFormat)
	}
	last, bad := storage.LSN(0), at // of the record before; where what cannot be read begins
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

// record returns the length of the record that b begins with, and whether
// there is one; last is the LSN of the one before, 0 if that is not known.
func record(b []byte, last storage.LSN) (n int, ok bool) {
	if len(b) < HeaderSize {
		return 0, false
	}
	data := int64(binary.LittleEndian.Uint32(b))
	if data > int64(len(b)-HeaderSize) || data > wal.MaxRecord {
		return 0, false
	}
	// Most of what does not begin here need not be summed up.
	lsn := storage.LSN(binary.LittleEndian.Uint64(b[8:]))
	if lsn == 0 || last != 0 && (lsn > last+1<<32 || last > lsn+1<<32) {
		return 0, false
	}
	n = HeaderSize + int(data)
	return n, crc32.Checksum(b[8:n], castagnoli) == binary.LittleEndian.Uint32(b[4:])
}
