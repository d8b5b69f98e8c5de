package tcp

import (
	"cmp"
	"math"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"petiole/sync/transport/tcp/pace"
)

// limitUnsent keeps the system from queuing more than about n bytes that it cannot send yet. An urgent
// segment would have to wait behind them.
func limitUnsent(sock net.Conn, n int) {
	withDescriptor(sock, func(fd int) { // ignore errors: the link works without the option
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, n)
	})
}

// awaitWritable waits until the unsent bytes are below half of their limit. A write does not wait for
// that: it first extends the socket's last buffer to 64 KiB.
func awaitWritable(sock net.Conn) {
	withRawConn(sock, func(raw syscall.RawConn) error {
		return raw.Write(func(fd uintptr) bool {
			ready, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}}, 0)
			return ready > 0 || err != nil
		})
	})
}

// limitRate bounds a socket's pace, in bytes per second. 0 lifts the bound.
func limitRate(sock net.Conn, rate int) {
	const unbounded = -1
	withDescriptor(sock, func(fd int) { // ignore errors: every kernel with BBR has the option
		_ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MAX_PACING_RATE, cmp.Or(min(rate, math.MaxInt32), unbounded))
	})
}

// congestionControl returns the name of a socket's congestion control, or "".
func congestionControl(sock net.Conn) (name string) {
	withDescriptor(sock, func(fd int) { name, _ = unix.GetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION) })
	return name
}

// setCongestionControl reports whether the system has permitted the choice.
func setCongestionControl(sock net.Conn, name string) (ok bool) {
	withDescriptor(sock, func(fd int) { ok = unix.SetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION, name) == nil })
	return ok
}

// sample returns the state of a socket's congestion control, without its kind.
func sample(sock net.Conn) pace.Sample {
	info := tcpInfo(sock)
	return pace.Sample{
		At:        time.Now(),
		Pace:      int(min(info.Pacing_rate, math.MaxInt32)),
		Sent:      info.Data_segs_out,
		Lost:      info.Total_retrans,
		Delivered: int64(info.Bytes_acked) + int64(info.Sacked)*int64(info.Snd_mss),
		Window:    int(info.Snd_cwnd * info.Snd_mss),
		RTT:       time.Duration(info.Rtt) * time.Microsecond,
		MinRTT:    time.Duration(info.Min_rtt) * time.Microsecond,
	}
}

// limitSegments makes a new socket send and ask for segments of at most smallSegment bytes.
var limitSegments = func(_, _ string, raw syscall.RawConn) error {
	return raw.Control(func(fd uintptr) { // ignore the option's error: the packets then stay large
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG, smallSegment)
	})
}

// systemCounts returns what the system has counted for a socket, or zero.
func systemCounts(sock net.Conn) counts {
	info := tcpInfo(sock)
	c := counts{out: info.Segs_out, in: info.Segs_in, repeats: info.Total_retrans, repeatedBytes: info.Bytes_retrans}
	if info.Bytes_sent == 0 { // Linux counts bytes since 4.19
		c.repeatedBytes = uint64(c.repeats) * uint64(info.Snd_mss)
	}
	return c
}

// bareAcks returns the number of packets without data that the system has sent.
func bareAcks(sock net.Conn) uint64 {
	if info := tcpInfo(sock); info.Data_segs_out > 0 { // Linux counts them since 4.6
		return uint64(info.Segs_out - info.Data_segs_out)
	}
	return 0
}

// tcpInfo returns what the system knows of a socket, or zero.
func tcpInfo(sock net.Conn) (info unix.TCPInfo) {
	withDescriptor(sock, func(fd int) {
		if got, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			info = *got
		}
	})
	return info
}

// withDescriptor calls fn if sock is an open socket of the system.
func withDescriptor(sock net.Conn, fn func(fd int)) {
	withRawConn(sock, func(raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) { fn(int(fd)) })
	})
}

// withRawConn calls fn if sock is a socket of the system. It ignores fn's error, which the socket's next read or write reports.
func withRawConn(sock net.Conn, fn func(syscall.RawConn) error) {
	if c, ok := sock.(syscall.Conn); ok {
		if raw, err := c.SyscallConn(); err == nil {
			_ = fn(raw)
		}
	}
}
