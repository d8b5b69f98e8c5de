package msgstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"go.etcd.io/bbolt"

	"petiole/storage"
	"petiole/storage/internal/boltfile"
	"petiole/storage/internal/boltpages"
	"petiole/storage/vfs"
)

// HighWaterFile is the name of the file with a store's high-water mark: the position that the store
// is known to have reached. The file lies next to msgs.db and survives its loss. A store that is
// behind its mark has lost data, for example through a disk that ignored a sync, a file from a
// backup, or a damaged meta page. The mark reveals that loss, so that sequences are not assigned
// twice.
//
// The file has two slots of 512 bytes, written alternately and in place. A checkpoint writes one
// slot, and only then may the log be trimmed. Numbers are little-endian:
//
//	0        4         8            16       32      40        48     56      64     72          76      84     508
//	┌────────┬─────────┬────────────┬────────┬───────┬─────────┬──────┬───────┬──────┬───────────┬───────┬──────┬────────┐
//	│ "PTFL" │ version │ generation │ store  │ file  │ applied │ txid │ first │ last │ crc32c of │ time  │ zero │ crc32c │
//	│        │ u32     │ u64        │ id     │ id    │ LSN u64 │ u64  │ u64   │ u64  │ free list │ of    │      │ of all │
//	│        │         │            │ [16]   │ u64   │         │      │       │      │ u32       │ last  │      │ before │
//	└────────┴─────────┴────────────┴────────┴───────┴─────────┴──────┴───────┴──────┴───────────┴───────┴──────┴────────┘
//
// The slot with the higher generation is current, and the generation's lowest bit selects the slot.
// txid is the last transaction of msgs.db before the slot was written. bbolt has no checksum for
// its free list, and would overwrite a page that is wrongly listed. So the slot has a checksum of
// the free list's pages, which is valid while msgs.db has the same file ID and txid.
const HighWaterFile = "floor"

const (
	highWaterVersion = 1
	highWaterSlot    = 512
	highWaterSum     = highWaterSlot - 4
)

var highWaterMagic = []byte("PTFL")

// HighWaterMark records the position that a store is known to have reached. It is the content of
// one of the two slots in the [HighWaterFile].
type HighWaterMark struct {
	Store       [16]byte    // identity of the store
	File        uint64      // ID of the store's file; see keyFile
	Applied     storage.LSN // last log record that the file reflects
	Txid        uint64      // bbolt's ID of the last transaction
	First, Last uint64      // as in the store's State
	FreeSum     uint32      // CRC32C of the pages with the list of free pages
	LastTime    int64       // as in the store's State
	Generation  uint64
}

func (f *HighWaterMark) encode() []byte {
	b := make([]byte, 0, highWaterSlot)
	b = append(b, highWaterMagic...)
	b = binary.LittleEndian.AppendUint32(b, highWaterVersion)
	b = binary.LittleEndian.AppendUint64(b, f.Generation)
	b = append(b, f.Store[:]...)
	for _, n := range []uint64{f.File, uint64(f.Applied), f.Txid, f.First, f.Last} {
		b = binary.LittleEndian.AppendUint64(b, n)
	}
	b = binary.LittleEndian.AppendUint32(b, f.FreeSum)
	b = binary.LittleEndian.AppendUint64(b, uint64(f.LastTime))
	b = b[:highWaterSum]
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

func decodeHighWater(b []byte) (f HighWaterMark, err error) {
	switch {
	case len(b) < highWaterSlot:
		return f, errLayout
	case binary.LittleEndian.Uint32(b[highWaterSum:]) != crc32.Checksum(b[:highWaterSum], castagnoli):
		return f, errChecksum
	case !bytes.Equal(b[:4], highWaterMagic):
		return f, errLayout
	case binary.LittleEndian.Uint32(b[4:]) != highWaterVersion:
		return f, fmt.Errorf("it has version %d, this program knows version %d: %w", binary.LittleEndian.Uint32(b[4:]), highWaterVersion, ErrFormat)
	}
	f.Generation = binary.LittleEndian.Uint64(b[8:])
	f.Store = [16]byte(b[16:])
	f.File = binary.LittleEndian.Uint64(b[32:])
	f.Applied = storage.LSN(binary.LittleEndian.Uint64(b[40:]))
	f.Txid = binary.LittleEndian.Uint64(b[48:])
	f.First = binary.LittleEndian.Uint64(b[56:])
	f.Last = binary.LittleEndian.Uint64(b[64:])
	f.FreeSum = binary.LittleEndian.Uint32(b[72:])
	f.LastTime = int64(binary.LittleEndian.Uint64(b[76:]))
	return f, nil
}

// ReadHighWaterMark reads the [HighWaterFile] in dir. It fails with fs.ErrNotExist if the file is
// missing or was never written completely, and with storage.ErrCorrupt if both slots are damaged.
// It ignores one damaged slot, because a power cut during a checkpoint can leave that.
func ReadHighWaterMark(dir string) (HighWaterMark, error) {
	path := filepath.Join(dir, HighWaterFile)
	b, err := os.ReadFile(path)
	if vfs.IsMediaError(err) {
		return HighWaterMark{}, &storage.CorruptError{File: path, Reason: "it cannot be read: " + err.Error()}
	}
	if err != nil {
		return HighWaterMark{}, fmt.Errorf("read floor: %w", err)
	}
	if len(bytes.Trim(b, "\x00")) == 0 {
		return HighWaterMark{}, fmt.Errorf("read floor: %s is empty: %w", path, fs.ErrNotExist)
	}
	var newest HighWaterMark
	var bad error
	fresh := false // set if one of the two slots has never been written
	for i := range 2 {
		var f HighWaterMark
		err := errLayout
		if len(b) >= (i+1)*highWaterSlot {
			slot := b[i*highWaterSlot : (i+1)*highWaterSlot]
			fresh = fresh || len(bytes.Trim(slot, "\x00")) == 0
			f, err = decodeHighWater(slot)
		}
		switch {
		case errors.Is(err, ErrFormat):
			// This slot is intact but was written by a newer program version. Fail, whatever the
			// file's other slot holds.
			return HighWaterMark{}, fmt.Errorf("%s: %w", path, err)
		case err != nil:
			bad = err
		case f.Generation >= newest.Generation:
			newest = f
		}
	}
	switch {
	case newest.Generation > 0:
		return newest, nil
	case fresh:
		// One slot is torn and the other unused, so the power failed during the very first write.
		// That is not damage.
		return HighWaterMark{}, fmt.Errorf("read floor: %s: the first write was cut short: %w", path, fs.ErrNotExist)
	}
	return HighWaterMark{}, &storage.CorruptError{File: path, Reason: "neither slot: " + bad.Error()}
}

// createHighWater creates the HighWaterFile and fills it with zeros, so that later writes need no
// new disk space.
func createHighWater(dir string) error {
	path := filepath.Join(dir, HighWaterFile)
	f, err := vfs.Create(path)
	if errors.Is(err, fs.ErrExist) {
		f, err = os.OpenFile(path, os.O_RDWR, 0)
	}
	if err != nil {
		return err
	}
	fi, err := f.Stat()
	if err == nil && fi.Size() < 2*highWaterSlot {
		if _, err = f.WriteAt(make([]byte, 2*highWaterSlot-fi.Size()), fi.Size()); err == nil {
			err = boltfile.Sync(f)
		}
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	return boltfile.SyncDir(dir)
}

// writeHighWater records the store's current position in the older of the two slots of the
// HighWaterFile. The first call writes both slots.
func (s *Store) writeHighWater() error {
	first := s.highWater.Generation == 0
	err := s.writeSlot()
	if err == nil && first {
		err = s.writeSlot()
	}
	return err
}

func (s *Store) writeSlot() error {
	ds := s.disk
	f := s.highWater
	f.Generation++
	f.Store = ds.uid
	err := ds.view(func(tx *bbolt.Tx) error {
		lsn, st, _, _, err := ds.readState(tx)
		if err != nil {
			return err
		}
		f.Applied, f.First, f.Last, f.LastTime = lsn, st.First, st.Last, st.LastTime
		f.Txid, f.File = uint64(tx.ID()), ds.fileID(tx)
		f.FreeSum, err = ds.freeSum(f.Txid)
		return err
	})
	if err != nil {
		return fmt.Errorf("write floor: %w", err)
	}
	if err := putHighWater(filepath.Dir(ds.path), f); err != nil {
		return fmt.Errorf("write floor: %w", err)
	}
	s.highWater = f
	return nil
}

func putHighWater(dir string, f HighWaterMark) error {
	path := filepath.Join(dir, HighWaterFile)
	w, err := os.OpenFile(path, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		if err = createHighWater(dir); err == nil {
			w, err = os.OpenFile(path, os.O_RDWR, 0)
		}
	}
	if err != nil {
		return err
	}
	vfs.BeginChange(vfs.Rewrite, path)
	_, err = w.WriteAt(f.encode(), int64(f.Generation%2)*highWaterSlot)
	vfs.EndChange(path)
	if err == nil {
		err = boltfile.SyncFailed(path, boltfile.Sync(w))
	}
	return errors.Join(err, w.Close())
}

// fileID returns the random ID of this file, or 0 if it is unknown. A repair or compaction gives a
// store a new file, and the ID tells those files apart.
func (ds *diskStore) fileID(tx *bbolt.Tx) uint64 {
	if c, err := ds.store.open(keyFile, tx.Bucket(bucketStore).Get(keyFile)); err == nil && len(c) == 8 {
		return binary.LittleEndian.Uint64(c)
	}
	return 0
}

// freeSum returns the checksum of the free list's pages as of the committed transaction txid, or 0
// if it is unknown.
func (ds *diskStore) freeSum(txid uint64) (uint32, error) {
	f, err := os.Open(ds.path)
	if err != nil {
		return 0, err
	}
	defer f.Close() // read-only
	fi, err := f.Stat()
	if err != nil {
		return 0, err
	}
	p := boltpages.Open(f, fi.Size())
	for _, m := range p.Metas() {
		if m.Txid != txid || !m.Persisted() {
			continue
		}
		size := int64(p.PageSize())
		at := int64(m.Freelist) * size
		head := make([]byte, boltpages.HeaderSize)
		if _, err := f.ReadAt(head, at); err != nil {
			return 0, ds.corruptIndex("list of free pages", err)
		}
		size *= 1 + int64(boltpages.DecodeHeader(head).Overflow)
		if at+size > fi.Size() {
			return 0, ds.corruptIndex("list of free pages", errLayout)
		}
		sum := crc32.New(castagnoli)
		if _, err := io.CopyBuffer(sum, io.NewSectionReader(f, at, size), make([]byte, min(size, 32<<10))); err != nil {
			return 0, err
		}
		return sum.Sum32(), nil
	}
	return 0, nil
}

// ErrStale means that a store's file is older than its high-water mark says it should be; see
// StaleError.
var ErrStale = errors.New("the store's file is outdated")

// StaleError reports that a store's file is older than its high-water mark says it should be, and
// that the log no longer has the records that the file lacks. It wraps ErrStale and
// storage.ErrCorrupt.
type StaleError struct {
	File      string        // path of the store's file
	Missing   bool          // the file does not exist
	Foreign   bool          // the file belongs to another store
	Applied   storage.LSN   // last log record that the file reflects
	HighWater HighWaterMark // position that the store had reached
	// Lost holds the sequences whose messages may be lost. It is empty (Last < First) if there are
	// none. Sequences assigned after the high-water mark was written are not included; they are in
	// the log if its end is intact.
	Lost storage.Span
}

// Error describes the loss and the remedy.
func (e *StaleError) Error() string {
	what := fmt.Sprintf("it reflects the log up to record %d, but had reached record %d", e.Applied, e.HighWater.Applied)
	switch {
	case e.Missing:
		what = fmt.Sprintf("it is missing, but had reached record %d", e.HighWater.Applied)
	case e.Foreign:
		what = "it belongs to another store"
	}
	return fmt.Sprintf("%s: %v: %s; messages %d to %d may be lost: restore the whole store directory, or accept the loss",
		e.File, ErrStale, what, e.Lost.First, e.Lost.Last)
}

// Unwrap returns ErrStale and storage.ErrCorrupt.
func (e *StaleError) Unwrap() []error { return []error{ErrStale, storage.ErrCorrupt} }

// checkHighWater compares the file's state with the high-water mark. missing is set if Open had to
// create the file.
func (s *Store) checkHighWater(o Options, missing bool) error {
	ds := s.disk
	var lsn storage.LSN
	var st storage.State
	var txid, file uint64
	if err := ds.view(func(tx *bbolt.Tx) (err error) {
		txid, file = uint64(tx.ID()), ds.fileID(tx)
		lsn, st, _, _, err = ds.readState(tx)
		return err
	}); err != nil {
		return err
	}
	foreign := ds.uid != s.highWater.Store
	if !missing && !foreign && lsn >= s.highWater.Applied {
		if txid != s.highWater.Txid || file != s.highWater.File || file == 0 {
			return nil
		}
		if sum, err := ds.freeSum(txid); err != nil {
			return err
		} else if sum != s.highWater.FreeSum {
			return ds.corruptIndex("list of free pages", errChecksum)
		}
		return nil
	}
	if !foreign && o.WALOldest != 0 && o.WALOldest <= lsn+1 {
		s.log.Warn("A message store's file is outdated, and will catch up from the log.",
			"file", ds.path, "applied_lsn", lsn, "was_lsn", s.highWater.Applied)
		return nil
	}
	e := &StaleError{
		File: ds.path, Missing: missing, Foreign: foreign && !missing, Applied: lsn, HighWater: s.highWater,
		Lost: storage.Span{First: st.Last + 1, Last: s.highWater.Last},
	}
	if e.Missing || e.Foreign {
		e.Lost.First = s.highWater.First
	}
	if !o.AcceptStale {
		return e
	}
	s.stale = e
	// Skip the sequences of the lost messages, so that none is assigned twice.
	if err := s.Skip(s.highWater.Last); err != nil {
		return err
	}
	if !s.Freeze(lsn, nil) {
		return storage.ErrClosed
	}
	return s.Checkpoint()
}

// Stale returns the data loss that Open accepted because of Options.AcceptStale, or nil if the
// store was up to date.
func (s *Store) Stale() *StaleError { return s.stale }
