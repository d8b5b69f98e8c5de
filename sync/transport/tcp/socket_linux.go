package tcp

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// limitUnsent keeps the system from queuing megabytes that it cannot send yet. An urgent segment
// would have to wait behind them.
func limitUnsent(sock net.Conn) {
	withDescriptor(sock, func(fd int) { // ignore errors: the link works without the option
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, 4*maxRecord)
	})
}

// limitSegments makes a new socket send and ask for segments of at most smallSegment bytes.
var limitSegments = func(_, _ string, raw syscall.RawConn) error {
	return raw.Control(func(fd uintptr) { // ignore the option's error: the packets then stay large
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG, smallSegment)
	})
}

// systemCounts returns what the system has counted for a socket, or zero.
func systemCounts(sock net.Conn) (c counts) {
	withDescriptor(sock, func(fd int) {
		if info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			c = counts{out: info.Segs_out, in: info.Segs_in, repeats: info.Total_retrans, repeatedBytes: info.Bytes_retrans}
			if info.Bytes_sent == 0 { // Linux counts bytes since 4.19
				c.repeatedBytes = uint64(c.repeats) * uint64(info.Snd_mss)
			}
		}
	})
	return c
}

// bareAcks returns the number of packets without data that the system has sent.
func bareAcks(sock net.Conn) (packets uint64) {
	withDescriptor(sock, func(fd int) {
		if info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO); err == nil && info.Data_segs_out > 0 { // Linux counts them since 4.6
			packets = uint64(info.Segs_out - info.Data_segs_out)
		}
	})
	return packets
}

// withDescriptor calls fn if sock is an open socket of the system.
func withDescriptor(sock net.Conn, fn func(fd int)) {
	if c, ok := sock.(syscall.Conn); ok {
		if raw, err := c.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { fn(int(fd)) }) // it fails only for a closed socket
		}
	}
}
