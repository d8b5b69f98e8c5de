//go:build unix

package app

import "golang.org/x/sys/unix"

// diskSize returns the size in bytes of the file system that holds dir, or 0 if it is unknown.
func diskSize(dir string) int64 {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0
	}
	return int64(st.Blocks) * int64(st.Bsize) //nolint:unconvert // of 32 bits elsewhere
}
