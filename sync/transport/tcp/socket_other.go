//go:build !linux

package tcp

import (
	"net"
	"syscall"

	"petiole/sync/transport/tcp/pace"
)

// limitSegments is nil: only Linux is asked for small packets.
var limitSegments func(_, _ string, raw syscall.RawConn) error

// Only Linux lets a socket choose its congestion control, and pace itself.

func limitUnsent(net.Conn, int)                  {}
func awaitWritable(net.Conn)                     {}
func limitRate(net.Conn, int)                    {}
func congestionControl(net.Conn) string          { return "" }
func setCongestionControl(net.Conn, string) bool { return false }
func sample(net.Conn) pace.Sample                { return pace.Sample{} }

// bareAcks returns 0: only Linux is asked for packets without data.
func bareAcks(net.Conn) uint64 { return 0 }

// systemCounts returns zero: only Linux is asked for its counts.
func systemCounts(net.Conn) counts { return counts{} }
