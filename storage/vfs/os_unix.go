//go:build unix

package vfs

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

var errNotDir error = unix.ENOTDIR

func syncDir(dir string) error {
	f, err := openFile(dir, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	err = f.Sync()
	if cerr := f.Close(); err == nil {
		err = cerr
	}
	return err
}

// lockFile locks f with flock(2). The lock ends when the last descriptor closes, so a process
// releases it however it dies.
func lockFile(f *os.File) error {
	for {
		err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case errors.Is(err, unix.EWOULDBLOCK):
			return ErrLocked
		default:
			return err
		}
	}
}

func space(dir string) (free, size int64, _ error) {
	var st unix.Statfs_t
	for {
		err := unix.Statfs(dir, &st)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		// Clamp the result at 0: Bavail can be negative on systems where root may use reserved
		// blocks.
		return max(int64(st.Bavail), 0) * int64(st.Bsize), int64(st.Blocks) * int64(st.Bsize), err //nolint:unconvert // of 32 bits elsewhere
	}
}

// isNoSpace returns false: Unix has no further error codes for a full disk.
func isNoSpace(error) bool { return false }

// isMediaError returns false: Unix has no further error codes for unreadable sectors.
func isMediaError(error) bool { return false }
