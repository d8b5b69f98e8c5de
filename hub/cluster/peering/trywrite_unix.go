//go:build unix

package peering

import (
	"io"
	"net"
	"syscall"
)

// tryWriter returns a function that writes as much as w accepts without blocking, or nil if w is
// not a plain socket. The function ignores errors, because the next blocking write reports them.
func tryWriter(w io.Writer) func([]byte) int {
	tcp, ok := w.(*net.TCPConn)
	if !ok {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nil
	}
	var data []byte
	var n int
	write := func(fd uintptr) bool {
		n, _ = syscall.Write(int(fd), data)
		return true
	}
	return func(b []byte) int {
		data, n = b, 0
		_ = raw.Write(write)
		data = nil
		return max(n, 0)
	}
}
