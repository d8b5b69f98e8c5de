//go:build !linux

package quic

import "net"

// Only Linux has offload and large packets; see socket_linux.go.

func joinDatagrams(*net.UDPConn) bool            { return false }
func forbidFragments(*net.UDPConn) bool          { return false }
func datagramSize([]byte) (size, start, end int) { return 0, 0, 0 }
