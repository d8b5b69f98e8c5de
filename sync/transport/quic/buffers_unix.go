//go:build unix

package quic

import (
	"net"

	"golang.org/x/sys/unix"
)

// buffers returns the actual sizes of a socket's buffers, or false if they are unknown.
func buffers(sock *net.UDPConn) (receive, send int, ok bool) {
	raw, err := sock.SyscallConn()
	if err != nil {
		return 0, 0, false
	}
	var rerr, serr error
	err = raw.Control(func(fd uintptr) {
		receive, rerr = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF)
		send, serr = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_SNDBUF)
	})
	return receive, send, err == nil && rerr == nil && serr == nil
}
