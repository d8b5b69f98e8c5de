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

// mapping is how much of a file bbolt maps into memory, in octets. That is address
// space, not memory.
type mapping struct {
	// first is how much at least. Whenever the map has to grow, bbolt copies all
	// that a transaction has in hand and waits for readers: better not often.
	first int
	// limit is how much a file should come to, a power of two, where addresses are
	// scarce; 0 where they are not. bbolt gives up the map that it has before it asks
	// for a larger one, and is left without any if there is none. So no transaction has
	// the map grow there: it fails for want of room, and widen opens the file anew.
	limit int
	// most is what there may be addresses for beyond that, so that a file at its limit
	// can still be purged, and one written by a program with more of them opened.
	most int
}

const (
	// maxMap32 and maxInt32 are limit and most in a program of 32 bits.
	maxMap32 = 1 << 30
	maxInt32 = math.MaxInt32
)

// Capacity returns how many octets the files of all stores of this process may have
// together, so that all can be mapped at the same time; 0 if there is no limit to
// speak of. It is asked before any is open.
func Capacity() int64 {
	if bits.UintSize > 32 {
		return 0
	}
	const (
		step = 64 << 20
		heap = 256 << 20 // for all else that the process comes to need
	)
	n := maxInt32 &^ (step - 1)
	for n > heap+2*step && !mappable(n) {
		n -= step
	}
	// A map may be twice as long as the file, and a quarter of that lie idle between
	// large messages.
	return min(int64(n-heap)/2, maxMap32/4*3)
}

// mapping returns what the options, or the platform, want.
func (o *Options) mapping() mapping {
	switch {
	case o.MaxMap > 0:
		return mapping{first: min(mmapSize32, o.MaxMap), limit: o.MaxMap, most: 2 * o.MaxMap}
	case bits.UintSize == 32:
		return mapping{first: mmapSize32, limit: maxMap32, most: maxInt32}
	case runtime.GOOS == "windows": // where a file is as long as its map
		return mapping{first: mmapSizeWindows}
	}
	return mapping{first: mmapSize}
}

// of returns the length of the map for a file of some length.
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

// atLeast returns the mapping for a file that is going to have some length.
func (m mapping) atLeast(length int64) mapping {
	if m.limit > 0 {
		m.first = max(m.first, min(m.of(length), m.limit))
	}
	return m
}

// Room returns how many octets of its file a store may still come to use, if no more
// than a part of it can be mapped.
func (s *Store) Room() (int64, error) {
	most := int64(s.image.mapping.limit)
	if most == 0 {
		return math.MaxInt64, nil
	}
	w, err := s.Waste()
	return most - allocSize - w.Used, err
}

// widen opens the store's file anew with a map of twice the size. It fails with
// storage.ErrNoAddresses if there is no room for one, and the store goes on with
// the map that it had. Readers wait. The caller holds s.checkpoint.
func (s *Store) widen() error {
	if err := s.install(); err != nil {
		return err
	}
	im := s.image
	im.mu.Lock()
	defer im.mu.Unlock()
	had := im.db.MaxSize
	if had == 0 || im.stuck.Load() || s.Closed() {
		return storage.ErrClosed
	}
	if had >= im.mapping.most {
		return fmt.Errorf("%w: the file has all the %d MiB that one may have here", storage.ErrNoAddresses, had>>20)
	}
	if err := im.open.close(); err != nil {
		im.failed.Store(true)
		return fmt.Errorf("%w: %w", storage.ErrFailed, err)
	}
	wider := im.mapping
	if wider.first = im.mapping.most; had < im.mapping.limit {
		wider.first = 2 * had
	}
	db, err := openFile(im.path, s.noSync, wider, nil)
	if err != nil {
		var again error
		if db, again = openFile(im.path, s.noSync, im.mapping, nil); again != nil {
			im.failed.Store(true)
			return fmt.Errorf("%w: %w", storage.ErrFailed, errors.Join(err, again))
		}
	}
	im.open = &open{db: db}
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
