//go:build linux

package rig

import (
	"encoding/binary"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// nat translates the edge's UDP ports, and forgets idle bindings.
type nat struct {
	mu      sync.Mutex
	forgets time.Duration // 0: no translation
	made    uint16
	inner   map[uint16]*binding // by the edge's port
	outer   map[uint16]*binding // by the port that the hub sees
}

type binding struct {
	inner, outer uint16
	used         time.Time
}

// ForgetUDP puts the edge of a shaped line behind a NAT that forgets a UDP binding after that idle time.
func (l *Line) ForgetUDP(after time.Duration) {
	n := &l.nat
	n.mu.Lock()
	defer n.mu.Unlock()
	n.forgets, n.inner, n.outer = after, map[uint16]*binding{}, map[uint16]*binding{}
}

// translate rewrites an IPv4 packet, and reports whether it passes.
func (n *nat) translate(packet []byte, up bool) bool {
	const protocol, header, firstPort = 9, 20, 20_000
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.forgets == 0 || len(packet) < header+8 || packet[0] != 0x45 || packet[protocol] != unix.IPPROTO_UDP {
		return true
	}
	port, table := packet[header+2:], n.outer
	if up {
		port, table = packet[header:], n.inner
	}
	b := table[binary.BigEndian.Uint16(port)]
	if b == nil || time.Since(b.used) >= n.forgets {
		if !up {
			return false
		}
		n.made++
		b = &binding{inner: binary.BigEndian.Uint16(port), outer: firstPort + n.made}
		n.inner[b.inner], n.outer[b.outer] = b, b
	}
	b.used = time.Now()
	if up {
		binary.BigEndian.PutUint16(port, b.outer)
	} else {
		binary.BigEndian.PutUint16(port, b.inner)
	}
	clear(packet[header+6 : header+8]) // IPv4 permits UDP without a checksum
	return true
}
