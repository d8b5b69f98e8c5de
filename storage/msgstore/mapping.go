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

// mapping sets how many bytes of a file bbolt maps. A map uses address space, not memory.
type mapping struct {
	// first is the minimum size. The map should rarely grow, because bbolt then copies all of the
	// transaction's data and waits for readers.
	first int
	// limit is the intended maximum file size where address space is scarce, and 0 elsewhere. It is
	// a power of two. bbolt unmaps the file before it asks for a larger map, and has no map at all
	// if that fails. So with a limit, no transaction grows the map: it fails with a size error, and
	// growMap reopens the file.
	limit int
	// most is the hard maximum, above limit. It allows purging a file at its limit, and opening a
	// file written by a program with more address space.
	most int
}

const (
	// maxMap32 and maxInt32 are mapping.limit and mapping.most in a 32-bit program.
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
		heap = 256 << 20 // reserved for the rest of the process
	)
	n := maxInt32 &^ (step - 1)
	for n > heap+2*step && !mappable(n) {
		n -= step
	}
	// A map may be twice as long as its file, and a quarter of the file may be unused between large
	// messages.
	return min(int64(n-heap)/2, maxMap32/4*3)
}

// mapping returns the map sizes for the options and the platform.
func (o *Options) mapping() mapping {
	switch {
	case o.MaxMap > 0:
		return mapping{first: min(mmapSize32, o.MaxMap), limit: o.MaxMap, most: 2 * o.MaxMap}
	case bits.UintSize == 32:
		return mapping{first: mmapSize32, limit: maxMap32, most: maxInt32}
	case runtime.GOOS == "windows": // Windows extends a file to the size of its map
		return mapping{first: mmapSizeWindows}
	}
	return mapping{first: mmapSize}
}

// of returns the map size for a file of the given length.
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

// Room returns how many more bytes the store can use before its file reaches the map limit.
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
	if wider.first = ds.mapping.most; had < ds.mapping.limit {
		wider.first = 2 * had
	}
	db, err := openFile(ds.path, s.noSync, wider, nil)
	if err != nil {
		var again error
		if db, again = openFile(ds.path, s.noSync, ds.mapping, nil); again != nil {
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
