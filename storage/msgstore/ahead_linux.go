package msgstore

import (
	"os"

	"golang.org/x/sys/unix"
)

// readAhead asks the kernel to read n bytes of f at from into the page cache. It does not wait.
func readAhead(f *os.File, from, n int64) {
	// This is only a hint, so errors do not matter.
	_ = unix.Fadvise(int(f.Fd()), from, n, unix.FADV_WILLNEED)
}
