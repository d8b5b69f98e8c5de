//go:build darwin || linux || openbsd

package broker

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// writePieces writes the first segments of segs to fd with one system call. A large payload and its
// control line are separate segments.
func writePieces(fd int, segs []seg) (int, error) {
	if len(segs) == 1 {
		return syscall.Write(fd, segs[0].b)
	}
	var vec [8][]byte // small enough that Writev does not allocate
	k := 0
	for k < min(len(segs), len(vec)) {
		vec[k] = segs[k].b
		k++
	}
	return unix.Writev(fd, vec[:k])
}
