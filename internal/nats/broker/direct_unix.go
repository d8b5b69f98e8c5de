//go:build unix

package broker

import (
	"io"
	"net"
	"syscall"
)

// directWriter writes to a socket without blocking.
type directWriter struct {
	rc   syscall.RawConn
	fn   func(fd uintptr) bool
	segs []seg
	n    int
	err  error
}

// newDirectWriter returns nil if conn is not a plain socket.
func newDirectWriter(conn net.Conn) *directWriter {
	sc, ok := conn.(syscall.Conn)
	if !ok {
		return nil
	}
	rc, err := sc.SyscallConn()
	if err != nil {
		return nil
	}
	w := &directWriter{rc: rc}
	// The closure is created once, to avoid an allocation per write.
	w.fn = func(fd uintptr) bool {
		for len(w.segs) > 0 {
			n, err := writePieces(int(fd), w.segs)
			if err == syscall.EINTR {
				continue
			}
			if err != nil {
				if err != syscall.EAGAIN {
					w.err = err
				}
				return true
			}
			w.n += n
			w.segs = advance(w.segs, n)
		}
		return true
	}
	return w
}

// writeNow writes as much of segs as the socket accepts without blocking, and releases the buffers
// that were written. It returns the number of bytes written and the unwritten segments. Only the
// goroutine that has set c.out.flushing may call it.
func (c *client) writeNow(segs []seg) (n int, rest []seg, err error) {
	w := c.raw
	w.segs, w.n, w.err = segs, 0, nil
	if err := w.rc.Write(w.fn); err != nil && w.err == nil {
		w.err = err
	}
	n, rest, err = w.n, w.segs, w.err
	w.segs = nil
	return n, rest, err
}

// reader returns a function that reads into the buffer at in.w. The function blocks until there is
// input.
func (c *client) reader(in *readBuffer) func() (int, error) {
	if c.raw == nil {
		return c.waitingReader(in)
	}
	var n int
	var err error
	read := func(fd uintptr) bool {
		for {
			if in.buf == nil {
				in.grow(readSize)
			}
			n, err = syscall.Read(int(fd), in.buf[in.w:])
			switch err {
			case nil:
				if n == 0 {
					err = io.EOF
				}
				return true
			case syscall.EINTR:
			case syscall.EAGAIN:
				// The read is about to block. If the buffer holds no input, give it back to the
				// pool for that time.
				if in.w == 0 {
					in.free()
				}
				return false
			default:
				n = 0
				return true
			}
		}
	}
	return func() (int, error) {
		n, err = 0, nil
		if waitErr := c.raw.rc.Read(read); waitErr != nil {
			return 0, waitErr
		}
		return n, err
	}
}
