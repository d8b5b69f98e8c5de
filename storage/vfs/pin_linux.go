package vfs

import (
	"context"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// freeStep is the number of bytes of a removed file that are freed at once.
const freeStep = 2 << 20

// Pin holds a file open while remove durably removes or replaces it, and returns remove's error. It
// then frees the file's blocks in steps, because freeing a large file at once stalls the syncs of
// all other files. When ctx ends, it frees the rest at once. It does not truncate a file that still
// has a name or is open elsewhere.
func Pin(ctx context.Context, path string, remove func() error) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return remove() // the file cannot be held open, so its blocks are freed all at once
	}
	defer f.Close() // closing frees the file's remaining blocks
	if err := remove(); err != nil {
		return err // leave the contents alone: the file may still be in use after a restart
	}
	for size := orphanSize(f) - freeStep; size > 0 && ctx.Err() == nil; size -= freeStep {
		began := time.Now()
		if f.Truncate(size) != nil {
			break
		}
		time.Sleep(time.Since(began)) // leave half of the disk's time for other work
	}
	return nil
}

// orphanSize returns the length of f's file if that has no name any more and is not open elsewhere.
// Otherwise it returns 0.
func orphanSize(f *os.File) int64 {
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil || st.Nlink != 0 {
		return 0
	}
	// Test whether the file is open or mapped elsewhere by taking and releasing a write lease,
	// which the kernel refuses in that case.
	for _, lease := range []int{unix.F_WRLCK, unix.F_UNLCK} {
		if _, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, lease); err != nil {
			return 0
		}
	}
	return st.Size
}
