package msgstore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"petiole/storage"
	"petiole/storage/internal/boltpages"
	"petiole/storage/internal/memtable"
	"petiole/storage/vfs"
)

// Salvage reads a damaged file in five steps:
//
//	1  identity   from the tree, the high-water mark, or any page with a valid copy
//	2  state      from the tree of the last commit; failing that, any copy found in the
//	              file that is new enough; failing that, from the high-water mark
//	3  deletions  from the tree; where it is damaged, the union of all deletion bitmaps
//	              found in the file, because a deleted message stays deleted
//	4  messages   from the tree, record by record; missing ones from chunks found
//	              anywhere in the file. A message never changes, so an older copy is
//	              as good, and steps 2 and 3 decide whether it still exists.
//	              The rest from other replicas, if there are any (see Donor)
//	5  keys       from the tree; where it is damaged, the newest copy found
//
// A value is used only if its checksum proves that it belongs to that store, bucket and key.

// salvage holds the state of reading one damaged file.
type salvage struct {
	ctx  context.Context
	path string
	f    *boltpages.File // the damaged file
	size int64

	highWater *HighWaterMark // nil if missing or damaged
	logFrom   storage.LSN
	hint      *hints

	ds   diskStore // used only to compute and verify checksums
	meta int       // index in f.Metas() of the meta page whose tree is being read; -1 for none

	lsn    storage.LSN
	st     storage.State
	nextID uint64
	spans  []memtable.Span
	whole  bool // the store's state was read from the tree of the last commit, not reconstructed
	pages  map[uint64]*memtable.Page
	gone   *memtable.GapSet

	buckets map[string]boltpages.Bucket
	hidden  map[string][]boltpages.Damage // unreadable key ranges, by bucket
	ids     map[string]uint64             // subject IDs by name
	kvs     map[string]keyedValue
	record  func(lost []storage.Span) []storage.KV // see SalvageOptions; may be nil
	have    seqSet
	extents []extent
	most    int // most chunk locations to keep in memory: maxExtents, except in tests
	orphans []extent
	// compressed is set if the file has a compressed chunk.
	compressed bool
	// walk is set if there are too many chunks to remember their locations. bbolt's tree of
	// messages is then read a second time when the new file is written, which works only if the
	// tree is in sequence order. The field extents then holds only the chunks found outside the
	// tree.
	walk    bool
	ordered bool   // all chunks read from the tree so far were in sequence order
	highest uint64 // highest sequence read from the tree

	donors       []Donor
	donated      []storage.Message // ascending
	donatedBytes int64

	report  *RepairReport
	damages int
}

// hints is an open store's in-memory state, which fills in for damaged parts of the file.
type hints struct {
	uid     [16]byte
	applied storage.LSN
	first   uint64 // no message with a lower sequence exists
	last    uint64 // highest sequence that the file can hold
	pages   map[uint64]*memtable.Page
	spans   []memtable.Span
	nextID  uint64
	ids     map[string]uint64 // IDs of the subjects in memory
}

// maxDamages bounds the number of findings in the report.
const maxDamages = 100

func (s *salvage) damaged(format string, args ...any) {
	s.damages++
	if s.damages <= maxDamages {
		s.report.Damage = append(s.report.Damage, fmt.Sprintf(format, args...))
	}
}

// read recovers as much as possible from the file. It changes nothing.
func (s *salvage) read() error {
	s.hidden = map[string][]boltpages.Damage{}
	s.buckets = map[string]boltpages.Bucket{}
	s.pages = map[uint64]*memtable.Page{}
	s.ids = map[string]uint64{}
	s.kvs = map[string]keyedValue{}
	s.have = seqSet{}
	for _, d := range s.f.MetaDamage() {
		s.damaged("%v", &d)
	}
	if err := s.identity(); err != nil {
		return err
	}
	if err := s.state(); err != nil {
		return err
	}
	steps := []func() error{s.deletions, s.subjects, s.messages, s.askDonors, s.keys}
	for _, step := range steps {
		if err := s.ctx.Err(); err != nil {
			return err
		}
		if err := step(); err != nil {
			return err
		}
	}
	if s.damages > maxDamages {
		s.report.Damage = append(s.report.Damage, fmt.Sprintf("and %d more", s.damages-maxDamages))
	}
	return nil
}

// openDamaged opens the file at path for salvage. It returns nil if the file is missing.
func openDamaged(path string) (io *os.File, size int64, err error) {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, 0, nil
	}
	if err != nil {
		return nil, 0, err
	}
	fi, err := f.Stat()
	if err == nil && !fi.Mode().IsRegular() {
		err = fmt.Errorf("%s is not a regular file", path)
	}
	if err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	return f, fi.Size(), nil
}

// roomFor fails if the file system of dir has fewer than n free bytes.
func roomFor(dir string, n int64, free func(string) (int64, error)) error {
	if free == nil {
		free = vfs.OS.Free
	}
	has, err := free(dir)
	if err != nil {
		return fmt.Errorf("query free disk space: %w", err)
	}
	if has < n {
		return fmt.Errorf("%d free bytes are needed, the file system has %d: %w", n, has, syscall.ENOSPC)
	}
	return nil
}
