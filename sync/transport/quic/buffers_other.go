//go:build !unix

package quic

import "net"

// buffers returns false: the sizes are unknown on this system.
func buffers(*net.UDPConn) (receive, send int, ok bool) { return 0, 0, false }
