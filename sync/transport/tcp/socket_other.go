//go:build !linux

package tcp

import (
	"net"
	"syscall"
)

// limitSegments is nil: only Linux is asked for small packets.
var limitSegments func(_, _ string, raw syscall.RawConn) error

// limitUnsent does nothing on this system.
func limitUnsent(net.Conn) {}

// bareAcks returns 0: only Linux is asked for packets without data.
func bareAcks(net.Conn) uint64 { return 0 }

// systemCounts returns zero: only Linux is asked for its counts.
func systemCounts(net.Conn) counts { return counts{} }
