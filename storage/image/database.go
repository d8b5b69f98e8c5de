package image

import (
	"fmt"
	"io"
	"os"
	"slices"
	"sync"

	"petiole/storage/internal/boltpages"
)

// database reads a bbolt file as it was when the image was taken.
//
// A commit writes only to the meta pages, to the pages in the current free list, and after the last
// used page. So before each commit, database saves those of them that the image still needs. A read
// transaction would also keep the pages, but it would block bbolt from growing or closing the file.
type database struct {
	image *Image
	of    *File

	mu       sync.Mutex
	file     *os.File // open while the file is read, and after its removal
	unlinked bool
	closed   bool
	read     int64 // the reader has passed this offset

	// The first use sets the following fields. The file has not changed until then.
	pageSize int64
	used     uint64           // pages from here on held nothing
	free     []uint64         // a bitmap of the pages that held nothing
	saved    map[uint64]int64 // the offsets of saved pages in the scratch space
	savedFor uint64           // the transaction whose free pages are saved
}

// open opens the file, unless it is open.
func (d *database) open() (err error) {
	if d.file != nil {
		return nil
	}
	f, err := os.Open(d.of.path)
	if err != nil {
		return err
	}
	if fi, err := f.Stat(); err != nil || !os.SameFile(fi, d.of.info) {
		_ = f.Close() // the file was not written
		return fmt.Errorf("%s was replaced during the backup: try again", d.of.path)
	}
	d.file = f
	if d.saved == nil {
		d.load()
	}
	return nil
}

// load finds the pages that neither meta page uses. The image has zeros in their place. In a
// damaged file all pages count as used.
func (d *database) load() {
	p := boltpages.Open(d.file, d.of.Size)
	d.pageSize, d.used, d.saved = int64(p.PageSize()), p.Pages(), map[uint64]int64{}
	metas := p.Metas()
	if len(metas) < 2 {
		return
	}
	newer, err := p.Freelist(metas[0])
	if err != nil {
		return
	}
	older, err := p.Freelist(metas[1])
	if err != nil {
		return
	}
	d.used = min(d.used, max(metas[0].HighWater, metas[1].HighWater))
	d.free = make([]uint64, d.used/64+1)
	for _, page := range newer {
		if _, both := slices.BinarySearch(older, page); both && page < d.used {
			d.free[page/64] |= 1 << (page % 64)
		}
	}
}

func (d *database) empty(page uint64) bool {
	return page >= d.used || d.free != nil && d.free[page/64]&(1<<(page%64)) != 0
}

// beforeCommit saves the pages that the next commit may overwrite.
func (d *database) beforeCommit() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed || d.read == d.of.Size {
		return nil
	}
	if d.file == nil {
		if err := d.open(); err != nil {
			return err
		}
		defer d.closeFile() // thousands of files may change before the reader gets to them
	}
	fi, err := d.file.Stat()
	if err != nil {
		return err
	}
	p := boltpages.Open(d.file, fi.Size())
	if len(p.Metas()) == 0 {
		return nil // bbolt cannot commit to this file, so the commit is to its replacement
	}
	meta := p.Metas()[0]
	if meta.Txid == d.savedFor {
		return nil
	}
	pages, err := p.Freelist(meta)
	if err != nil {
		return fmt.Errorf("%s is damaged: %w", d.of.path, err)
	}
	pages = append(pages, 0, 1)
	for page := meta.HighWater; page < d.used; page++ {
		pages = append(pages, page)
	}
	pages = slices.DeleteFunc(pages, func(page uint64) bool {
		_, saved := d.saved[page]
		return saved || d.empty(page) || int64(page)*d.pageSize < d.read
	})
	if err := d.image.saved.fits(int64(len(pages)) * d.pageSize); err != nil {
		return err
	}
	buf := make([]byte, d.pageSize)
	for _, page := range pages {
		if _, err := d.file.ReadAt(buf, int64(page)*d.pageSize); err != nil && err != io.EOF {
			return err
		}
		if d.saved[page], err = d.image.saved.put(buf); err != nil {
			return err
		}
	}
	d.savedFor = meta.Txid
	return nil
}

// beforeUnlink opens the file, so that it outlives its name.
func (d *database) beforeUnlink() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed || d.unlinked {
		return nil
	}
	d.unlinked = true
	if d.image.unlinked.Add(1) > maxUnlinked {
		return fmt.Errorf("%w: more than %d streams were deleted or compacted; try again", ErrGivenUp, maxUnlinked)
	}
	return d.open()
}

// ReadAt reads from a page's start. Earlier pages cannot be read afterwards.
func (d *database) ReadAt(b []byte, off int64) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return 0, errClosed
	}
	if err := d.open(); err != nil {
		return 0, err
	}
	// bbolt may have shortened the unused end of the file.
	if n, err := d.file.ReadAt(b, off); err != nil && (err != io.EOF || off+int64(n) < min(int64(d.used)*d.pageSize, d.of.Size)) {
		return n, err
	}
	page := uint64(off / d.pageSize)
	for part := range slices.Chunk(b, int(d.pageSize)) {
		if at, ok := d.saved[page]; ok {
			if _, err := d.image.saved.ReadAt(part, at); err != nil {
				return 0, err
			}
			delete(d.saved, page)
		} else if d.empty(page) {
			clear(part)
		}
		page++
	}
	d.read = off + int64(len(b))
	return len(b), nil
}

func (d *database) closeFile() {
	if d.file != nil {
		_ = d.file.Close() // the file was only read
		d.file = nil
	}
}

// Close releases the file and the index of its saved pages.
func (d *database) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.unlinked {
		d.image.unlinked.Add(-1)
	}
	d.closeFile()
	d.closed, d.unlinked, d.saved, d.free = true, false, nil, nil
	return nil
}
