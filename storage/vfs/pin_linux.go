package vfs

import (
	"context"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// freeStep is how many octets of a removed file are freed at once.
const freeStep = 2 << 20

// Pin keeps a file's blocks while remove durably removes or replaces it, and returns remove's
// error. It then frees them in steps, or at once when ctx ends: freeing a large file in one piece
// stalls the syncs of all others. A file stays whole if it has a name or somebody else has it open.
func Pin(ctx context.Context, path string, remove func() error) error {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return remove() // the removal frees it
	}
	defer f.Close() // frees the rest
	if err := remove(); err != nil {
		return err // a power cut may bring the name back
	}
	for size := orphanSize(f) - freeStep; size > 0 && ctx.Err() == nil; size -= freeStep {
		began := time.Now()
		if f.Truncate(size) != nil {
			break
		}
		time.Sleep(time.Since(began)) // others get half of the disk's time
	}
	return nil
}

// orphanSize returns the length of a file that only f can reach, and 0 for any other.
func orphanSize(f *os.File) int64 {
	var st unix.Stat_t
	if err := unix.Fstat(int(f.Fd()), &st); err != nil || st.Nlink != 0 {
		return 0
	}
	// The kernel grants a write lease only if nobody else has the file open or mapped.
	for _, lease := range []int{unix.F_WRLCK, unix.F_UNLCK} {
		if _, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, lease); err != nil {
			return 0
		}
	}
	return st.Size
}
