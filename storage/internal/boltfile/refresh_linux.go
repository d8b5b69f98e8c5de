package boltfile

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

// dropCache drops the clean pages of a file from the page cache.
func dropCache(f *os.File) error {
	rc, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var dropErr error
	err = rc.Control(func(fd uintptr) { dropErr = unix.Fadvise(int(fd), 0, 0, unix.FADV_DONTNEED) })
	if err == nil && !errors.Is(dropErr, unix.ENOSYS) {
		err = dropErr
	}
	if errors.Is(err, unix.EPERM) { // do not wrap EPERM: callers would take it for a file permission error
		return fmt.Errorf("a system call filter refuses fadvise, without which %s could be read from a cache that the disk lacks; "+
			"allow the call (systemd: SystemCallFilter=arm_fadvise64_64 fadvise64)", f.Name())
	}
	if err != nil {
		return &os.PathError{Op: "fadvise", Path: f.Name(), Err: err}
	}
	return nil
}
