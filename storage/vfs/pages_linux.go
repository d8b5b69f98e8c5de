package vfs

import (
	"os"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// pages writes single pages of an ext4 file through a memory mapping, to reduce flash wear.
// Each write(2) updates the file's times. At one write a second, ext4 then writes three journal
// blocks every five seconds, far more than the data. A mapped page updates the times only on its
// first write after writeback.
//
// With a 90-byte message a second and a sync a minute, the device receives 341 bytes per message,
// and at least 546 with write(2) (test/faults/idlefleet -cases card).
//
// The program never touches the mapping. The kernel copies into it during a read from a memfd.
// So a disk or file error cannot raise a signal, and a killed process leaves no page half written.
type pages struct {
	source *os.File // memfd that the kernel copies from
	off    int64    // file offset of window
	window []byte   // the mapped part of the file

	from, to int64       // file offsets of the mapped pages written since the last sync
	writes   int         // mapped writes since the last sync
	other    atomic.Bool // the file has also changed in another way since the last sync
	never    bool        // mapping is not possible: use write(2)
}

const (
	pageSize = 4096
	// windowSize is the number of bytes mapped at a time.
	windowSize = 1 << 20
	// If at least oftenWritten writes came between two syncs, pages.sync expects the same load
	// again. It then marks the next pages dirty in advance: as many as were just written, but at
	// most mostAhead.
	oftenWritten = 8
	mostAhead    = 16
)

// write writes p at off, through the memory mapping if possible. p must lie within one page.
func (m *pages) write(f *os.File, p []byte, off int64) error {
	if at := off &^ (pageSize - 1); m.open(f, at) {
		_, err := unix.Pwrite(int(m.source.Fd()), p, 0)
		if err == nil {
			var n int
			n, err = unix.Pread(int(m.source.Fd()), m.window[off-m.off:][:len(p)], 0)
			if err == nil && n == len(p) {
				m.writes++
				if m.from == m.to {
					m.from, m.to = at, at+pageSize
				}
				m.from, m.to = min(m.from, at), max(m.to, at+pageSize)
				return nil
			}
		}
		m.never = true // stop using the mapping; if the file is at fault, write(2) below reports that
	}
	_, err := f.WriteAt(p, off)
	m.changed()
	return err
}

// open maps the part of the file that holds the page at off, and reports whether it succeeded.
func (m *pages) open(f *os.File, off int64) bool {
	if m.never || m.window != nil && off >= m.off && off < m.off+int64(len(m.window)) {
		return !m.never
	}
	m.never = true
	if m.source == nil {
		var st unix.Statfs_t
		if control(f, func(fd int) error { return unix.Fstatfs(fd, &st) }) != nil || st.Type != unix.EXT4_SUPER_MAGIC || os.Getpagesize() != pageSize {
			return false
		}
		fd, err := unix.MemfdCreate("page", unix.MFD_CLOEXEC)
		if err != nil {
			return false
		}
		m.source = os.NewFile(uintptr(fd), "page")
	}
	fi, err := f.Stat()
	if err != nil {
		return false
	}
	m.unmap()
	m.off = off &^ (windowSize - 1)
	n := min(fi.Size()-m.off, windowSize) &^ (pageSize - 1)
	if off+pageSize > m.off+n {
		return false
	}
	err = control(f, func(fd int) (err error) {
		// The page cache may hold this range in large folios (groups of pages), and one write would
		// make the kernel write back a whole folio. So drop the range from the cache. With
		// MADV_RANDOM the kernel reads it again in single pages.
		if err = unix.Fadvise(fd, m.off, n, unix.FADV_DONTNEED); err == nil {
			m.window, err = unix.Mmap(fd, m.off, int(n), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		}
		return err
	})
	if err != nil || unix.Madvise(m.window, unix.MADV_RANDOM) != nil {
		return false
	}
	m.never = false
	return true
}

// sync is like fdatasync(2). If only mapped pages have changed, it first marks the next pages dirty
// in advance, and then syncs only the written range. Both steps may write to ext4's journal, and
// doing them together lets them share journal blocks. Syncing the whole file would also write the
// next pages, and so undo the marking.
func (m *pages) sync(f *os.File) error {
	from, to, often := m.from, m.to, m.writes >= oftenWritten
	other := m.other.Swap(false)
	m.from, m.to, m.writes = 0, 0, 0
	ahead := func() {
		if n := min(to-from, mostAhead*pageSize, m.off+int64(len(m.window))-to); often && n > 0 {
			_ = unix.Madvise(m.window[to-m.off:][:n], unix.MADV_POPULATE_WRITE) // since Linux 5.14
		}
	}
	if from == to || other {
		err := datasync(f)
		ahead()
		return err
	}
	ahead()
	return unix.Msync(m.window[from-m.off:to-m.off], unix.MS_SYNC)
}

// changed records that the file was changed other than through the memory mapping. Call it after
// the change.
func (m *pages) changed() {
	if !m.other.Load() {
		m.other.Store(true)
	}
}

func (m *pages) unmap() {
	if m.window == nil {
		return
	}
	_ = unix.Munmap(m.window)
	m.window = nil
	if m.from != m.to {
		m.from, m.to = 0, 0
		m.other.Store(true)
	}
}

func (m *pages) close() {
	m.unmap()
	if m.source != nil {
		m.source.Close()
	}
}
