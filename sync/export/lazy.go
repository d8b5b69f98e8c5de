package export

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"petiole/storage/vfs"
)

// LazyFileName is the file beside a meta database that holds newer versions of export states. A Put
// to the database costs five pages and a sync. An entry in this file is overwritten in place and
// not synced, so the operating system writes it about every half minute, however often it changes.
//
// The file has one page for each export:
//
//	0             4           8             12           14
//	┌─────────────┬───────────┬─────────────┬────────────┬─────┬───────┐
//	│ crc32c of   │ length of │ crc32c of   │ length of  │ key │ state │
//	│ what        │ the state │ the state   │ the key    │     │       │
//	│ follows u32 │ u32       │ in meta.db  │ u16        │     │       │
//	└─────────────┴───────────┴─────────────┴────────────┴─────┴───────┘
//
// Numbers are little-endian. An entry is valid only while meta.db has the state that it was based
// on. An entry torn by a power cut is ignored.
const LazyFileName = "exports"

const (
	lazyPage   = 4096
	lazyHeader = 14
	// maxLazyEntries bounds the number of export states in the file of unsynced writes. Further
	// states go into the database.
	maxLazyEntries = 1024
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func sum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

var errLazyFull = errors.New("no room for a lazy write")

// lazyFile is the file [LazyFileName]. It is opened at first use.
type lazyFile struct {
	path string

	mu     sync.Mutex
	f      *os.File
	places map[string]int // page number by key
	used   int            // number of pages in use
}

func lazyFileOf(meta string) *lazyFile {
	return &lazyFile{path: filepath.Join(filepath.Dir(meta), LazyFileName)}
}

// open opens the file and indexes its entries. If create is set, it creates the file if that is
// missing. The caller holds mu.
func (n *lazyFile) open(create bool) error {
	if n.f != nil {
		return nil
	}
	f, err := os.OpenFile(n.path, os.O_RDWR, 0)
	if create && errors.Is(err, fs.ErrNotExist) {
		f, err = vfs.Create(n.path)
	}
	if err != nil {
		return err
	}
	n.f, n.places, n.used = f, map[string]int{}, 0
	for ; n.used < maxLazyEntries; n.used++ {
		key, _, _, err := n.read(n.used)
		if err != nil {
			return nil // end of file
		}
		if key != "" {
			n.places[key] = n.used
		}
	}
	return nil
}

// read returns the entry on a page. The key is "" if the page holds no valid entry.
func (n *lazyFile) read(page int) (key string, base uint32, state []byte, err error) {
	b := make([]byte, lazyPage)
	if _, err := n.f.ReadAt(b, int64(page)*lazyPage); err != nil {
		return "", 0, nil, err
	}
	le := binary.LittleEndian
	size, keyed := int64(le.Uint32(b[4:])), int(le.Uint16(b[12:]))
	end := int64(lazyHeader+keyed) + size
	if keyed == 0 || end > lazyPage || le.Uint32(b) != sum(b[4:end]) {
		return "", 0, nil, nil
	}
	return string(b[lazyHeader : lazyHeader+keyed]), le.Uint32(b[8:]), b[lazyHeader+keyed : end], nil
}

// get returns the state that the file holds for key. base is the database's current value for key.
// If the entry was written when the database had another value, it is outdated, and get returns
// nil.
func (n *lazyFile) get(key string, base []byte) []byte {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.open(false) != nil {
		return nil // an unreadable file counts as empty
	}
	page, ok := n.places[key]
	if !ok {
		return nil
	}
	if had, of, state, err := n.read(page); err == nil && had == key && of == sum(base) {
		return state
	}
	return nil
}

// put writes the state for key. base is the database's current value.
func (n *lazyFile) put(key string, base, state []byte) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := n.open(true); err != nil {
		return err
	}
	page, ok := n.places[key]
	if !ok {
		page = n.used
	}
	if page >= maxLazyEntries || lazyHeader+len(key)+len(state) > lazyPage {
		return errLazyFull
	}
	le := binary.LittleEndian
	b := make([]byte, lazyHeader, lazyPage)
	le.PutUint32(b[4:], uint32(len(state)))
	le.PutUint32(b[8:], sum(base))
	le.PutUint16(b[12:], uint16(len(key)))
	b = append(append(b, key...), state...)
	le.PutUint32(b, sum(b[4:]))
	if _, err := n.f.WriteAt(b[:lazyPage], int64(page)*lazyPage); err != nil {
		return err
	}
	if !ok {
		n.places[key] = page
		n.used++
	}
	return nil
}

// close closes the file. The next use reopens it.
func (n *lazyFile) close() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.f == nil {
		return nil
	}
	f := n.f
	n.f = nil
	return f.Close()
}

// PutLazy implements LazyStore.
func (m meta) PutLazy(key string, value []byte) error {
	base, err := m.stored(key)
	if err == nil && base == nil {
		return m.Put(key, value) // an entry in the unsynced file is valid only on top of a value in the database, and there is none yet
	}
	if err == nil {
		err = m.lazy.put(key, base, value)
	}
	if err != nil {
		return fmt.Errorf("write export state %s: %w", key, err)
	}
	return nil
}

// Close closes the file of lazy writes.
func (m meta) Close() error { return m.lazy.close() }

var (
	_ LazyStore = meta{}
	_ io.Closer = meta{}
)
