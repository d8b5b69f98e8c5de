package quic

import (
	"encoding/binary"
	"net"

	"golang.org/x/sys/unix"
)

// joinDatagrams turns on generic receive offload, and reports whether the system has it.
func joinDatagrams(sock *net.UDPConn) bool { return setOption(sock, unix.IPPROTO_UDP, unix.UDP_GRO, 1) }

// forbidFragments makes a path drop the packets that are too large for it, as quic-go does for other
// sockets. It reports whether it could.
func forbidFragments(sock *net.UDPConn) bool {
	v4 := setOption(sock, unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_PROBE)
	v6 := setOption(sock, unix.IPPROTO_IPV6, unix.IPV6_MTU_DISCOVER, unix.IPV6_PMTUDISC_PROBE)
	return v4 || v6
}

func setOption(sock *net.UDPConn, level, name, value int) (ok bool) {
	if raw, err := sock.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { ok = unix.SetsockoptInt(int(fd), level, name, value) == nil }) // it fails only for a closed socket
	}
	return ok
}

// datagramSize returns the size of the datagrams in a read or write with offload, and the place of the
// control message that has it. All are 0 if there is none.
func datagramSize(control []byte) (size, start, end int) {
	for ; len(control)-start >= unix.SizeofCmsghdr; start = end {
		h, data, rest, err := unix.ParseOneSocketControlMessage(control[start:])
		end = len(control) - len(rest)
		switch {
		case err != nil, h.Level != unix.IPPROTO_UDP:
		case h.Type == unix.UDP_GRO && len(data) == 4:
			return int(binary.NativeEndian.Uint32(data)), start, end
		case h.Type == unix.UDP_SEGMENT && len(data) == 2:
			return int(binary.NativeEndian.Uint16(data)), start, end
		}
	}
	return 0, 0, 0
}
