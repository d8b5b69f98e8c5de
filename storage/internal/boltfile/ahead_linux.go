package boltfile

import (
	"os"

	"golang.org/x/sys/unix"
)

// willNeed asks the kernel to read ahead n bytes of f at off. It does not wait.
func willNeed(f *os.File, off, n int64) {
	if rc, err := f.SyscallConn(); err == nil {
		_ = rc.Control(func(fd uintptr) { _ = unix.Fadvise(int(fd), off, n, unix.FADV_WILLNEED) }) // read-ahead is only a hint
	}
}
