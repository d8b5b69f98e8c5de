package vfs

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// Punch gives the blocks of [from, to) in f back to the file system, and reports whether it could.
// The range then reads as zeros, and the file keeps its length.
func Punch(f *os.File, from, to int64) (bool, error) {
	err := unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, from, to-from)
	if errors.Is(err, unix.EIO) {
		return false, &os.PathError{Op: "fallocate", Path: f.Name(), Err: err}
	}
	return err == nil, nil
}
