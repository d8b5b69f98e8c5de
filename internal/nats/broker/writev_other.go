//go:build unix && !darwin && !linux && !openbsd

package broker

import "syscall"

// writePieces writes only the first segment of segs to fd.
func writePieces(fd int, segs []seg) (int, error) { return syscall.Write(fd, segs[0].b) }
