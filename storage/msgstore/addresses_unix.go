//go:build unix

package msgstore

import "golang.org/x/sys/unix"

// mappable reports whether n bytes of contiguous address space are free.
func mappable(n int) bool {
	b, err := unix.Mmap(-1, 0, n, unix.PROT_NONE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return false
	}
	return unix.Munmap(b) == nil
}
