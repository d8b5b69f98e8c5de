//go:build !unix

package quic

import "net"

// buffers returns false: the system is not asked.
func buffers(*net.UDPConn) (receive, send int, ok bool) { return 0, 0, false }
