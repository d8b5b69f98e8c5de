package msgstore

import (
	"errors"
	"fmt"
	"math"
	"math/bits"
	"os"
	"runtime"

	"petiole/storage"
)

// mapping sets how many bytes of a file bbolt maps into memory. Such a memory map uses address
// space, not RAM.
type mapping struct {
	// first is the minimum size of the memory map. The map should rarely have to grow, because
	// bbolt then copies all of the transaction's data and waits for readers.
	first int
	// limit is the intended maximum file size where address space is scarce, and 0 elsewhere. It is
	// a power of two. With a limit, bbolt is never allowed to grow the memory map itself: it would
	// unmap the file first, and be left without a map if the larger one fails. Instead the
	// transaction fails with a size error, and growMap reopens the file.
	limit int
	// most is the absolute maximum size of the memory map. It is above limit, so that a file that
	// has reached limit can still be purged, and a file written by a program with more address
	// space can be opened.
	most int
}

const (
	// maxMap32 is the value of mapping.limit in a 32-bit program, and maxInt32 is that of
	// mapping.most.
	maxMap32 = 1 << 30
	maxInt32 = math.MaxInt32
)

// Capacity returns the total size in bytes that this process's store files may have while all are
// mapped, or 0 if there is no practical limit. Call it before opening any store.
func Capacity() int64 {
	if bits.UintSize > 32 {
		return 0
	}
	const (
		step = 64 << 20
		heap = 256 << 20 // address space kept free for the rest of the process
	)
	n := maxInt32 &^ (step - 1)
	for n > heap+2*step && !mappable(n) {
		n -= step
	}
	// Halve the address space, because a memory map may be twice as long as its file. Also allow
	// only three quarters of the largest map, because a quarter of a file may be unused space
	// between large messages.
	return min(int64(n-heap)/2, maxMap32/4*3)
}

// mapping returns the map sizes for the options and the platform.
func (o *Options) mapping() mapping {
	switch {
	case o.MaxMap > 0:
		return mapping{first: min(mmapSize32, o.MaxMap), limit: o.MaxMap, most: 2 * o.MaxMap}
	case bits.UintSize == 32:
		return mapping{first: mmapSize32, limit: maxMap32, most: maxInt32}
	case runtime.GOOS == "windows": // keep the memory map small: Windows extends a file to the size of its map
		return mapping{first: mmapSizeWindows}
	}
	return mapping{first: mmapSize}
}

// of returns the size of the memory map for a file of the given length.
func (m mapping) of(length int64) int {
	if m.limit == 0 {
		return m.first
	}
	n := m.first
	for n < m.limit && length+allocSize > int64(n) {
		n *= 2
	}
	if length > int64(n) {
		return m.most
	}
	return n
}

// atLeast returns the mapping for a file that will grow to the given length.
func (m mapping) atLeast(length int64) mapping {
	if m.limit > 0 {
		m.first = max(m.first, min(m.of(length), m.limit))
	}
	return m
}

// Room returns how many more bytes the store can use before its file reaches the size limit of the
// memory map.
func (s *Store) Room() (int64, error) {
	most := int64(s.disk.mapping.limit)
	if most == 0 {
		return math.MaxInt64, nil
	}
	w, err := s.Waste()
	return most - allocSize - w.Used, err
}

// growMap reopens the store's file with a map of twice the size. If there is no address space for
// that, it fails with storage.ErrNoAddressSpace and the store continues with a map that fits the
// file. Readers block meanwhile. The caller holds s.checkpoint.
func (s *Store) growMap() error {
	if err := s.install(); err != nil {
		return err
	}
	ds := s.disk
	ds.mu.Lock()
	defer ds.mu.Unlock()
	had := ds.db.MaxSize
	if had == 0 || ds.stuck.Load() || s.Closed() {
		return storage.ErrClosed
	}
	if had >= ds.mapping.most {
		return fmt.Errorf("%w: the file has reached this program's limit of %d MiB", storage.ErrNoAddressSpace, had>>20)
	}
	if err := ds.openDB.close(); err != nil {
		ds.failed.Store(true)
		return fmt.Errorf("%w: %w", storage.ErrFailed, err)
	}
	wider := ds.mapping
	wider.first = ds.mapping.most
	if had < ds.mapping.limit {
		wider.first = 2 * had
	}
	db, err := openFile(ds.path, s.noSync, wider, nil)
	if err != nil {
		var again error
		db, again = openFile(ds.path, s.noSync, ds.mapping, nil)
		if again != nil {
			ds.failed.Store(true)
			return fmt.Errorf("%w: %w", storage.ErrFailed, errors.Join(err, again))
		}
	}
	ds.openDB = &openDB{db: db}
	return err
}

// lengthOf returns the length of a file, 0 if there is none.
func lengthOf(path string) int64 {
	fi, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return fi.Size()
}
