//go:build !linux

package tcp

import "net"

// limitUnsent does nothing on this system.
func limitUnsent(net.Conn) {}

// repeats returns nothing: only Linux is asked for repeated packets.
func repeats(net.Conn) (bytes, packets uint64) { return 0, 0 }
