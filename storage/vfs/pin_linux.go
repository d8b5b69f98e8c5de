package vfs

import (
	"context"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// freeStep is how many octets of a removed file are freed at once.
const freeStep = 2 << 20

// Pin keeps the blocks of a file that is about to be removed or replaced. release frees them in
// steps, or at once when ctx ends: freeing a large file in one piece stalls the syncs of all
// others. release leaves a file whole that still has a name or that somebody else has open.
func Pin(path string) (release func(ctx context.Context)) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return func(context.Context) {} // the removal frees it
	}
	return func(ctx context.Context) {
		defer f.Close() // frees the rest
		for size := orphanSize(f) - freeStep; size > 0 && ctx.Err() == nil; size -= freeStep {
			began := time.Now()
			if f.Truncate(size) != nil {
				return
			}
			time.Sleep(time.Since(began)) // others get half of the disk's time
		}
	}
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
