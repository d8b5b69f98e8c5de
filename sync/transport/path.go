package transport

import "time"

// PathReporter is a [Conn] that shows the state of its congestion control.
type PathReporter interface {
	// Path returns the zero value if the system does not tell.
	Path() Path
}

// Path is what a connection's congestion control knows of this end's direction. Through a proxy, the path ends there.
type Path struct {
	Sent, Lost  uint32 // packets; the counts wrap around, and Lost falls if a packet turns out to be only late
	Delivered   int64  // bytes
	Window      int    // the bytes that may be under way
	RTT, MinRTT time.Duration
	Control     Control
}

// Since returns how many packets have been sent and lost since an earlier state, and the bytes that have arrived.
func (p Path) Since(before Path) (sent, lost int, delivered int64) {
	return int(p.Sent - before.Sent), max(int(int32(p.Lost-before.Lost)), 0), p.Delivered - before.Delivered
}

// Control is a kind of congestion control.
type Control uint8

// Kinds of congestion control. The values cross the link.
const (
	// LossBased takes each lost packet for congestion, so random loss keeps it from filling a line. QUIC
	// has it, and so has TCP where the system refuses BBR.
	LossBased Control = iota
	// BBR follows the line's measured rate, and ignores lost packets.
	BBR
	// Yielding is loss-based by choice: the losses have come from congestion, and BBR would push the line's other users aside.
	Yielding
)
